import Foundation

/// Each Argon2id takes 64 MiB, so no more run at once than there are cores.
actor Cores {
    static let shared = Cores()

    private var free = ProcessInfo.processInfo.activeProcessorCount
    private var waiting: [CheckedContinuation<Void, Never>] = []

    /// Runs work that keeps a core busy, as soon as one is free, unless the task was cancelled meanwhile.
    func run<Value: Sendable>(_ work: @Sendable () throws -> Value) async throws -> Value {
        if free > 0 { free -= 1 } else { await withCheckedContinuation { waiting.append($0) } }
        defer { if waiting.isEmpty { free += 1 } else { waiting.removeFirst().resume() } }
        try Task.checkCancellation()
        return try await BlockingQueue().run(work)
    }
}
