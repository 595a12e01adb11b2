import Foundation

/// Runs blocking code on a queue of its own, but within the calling task, so that it has the task's local values.
///
/// A serial queue gets a thread even if the app has used up those of the global queues.
actor BlockingQueue {
    private let executor = QueueExecutor()

    nonisolated var unownedExecutor: UnownedSerialExecutor { executor.asUnownedSerialExecutor() }

    func run<Value: Sendable>(_ work: @Sendable () throws -> Value) rethrows -> Value { try work() }
}

private final class QueueExecutor: SerialExecutor {
    private let queue = DispatchQueue(label: "quorumvault.blocking", qos: .userInitiated)

    // The form with `ExecutorJob` needs iOS 17.
    func enqueue(_ job: UnownedJob) {
        queue.async { job.runSynchronously(on: self.asUnownedSerialExecutor()) }
    }

    func asUnownedSerialExecutor() -> UnownedSerialExecutor { UnownedSerialExecutor(ordinary: self) }
}
