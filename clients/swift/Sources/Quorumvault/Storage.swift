// Performs the core's effects on the state. The lock outlasts every operation of the store, even one that outlasts its
// call, because a late write must never replace a newer state.

import Foundation

/// One call's use of a ``StateStore``.
actor Storage {
    static let maxStateBytes = 65_536
    /// How long a cancelled call waits for an operation of the store.
    private static let cancellationWait = Duration.seconds(5)
    /// How long a call waits for the release of its lock.
    private static let releaseWait = Duration.seconds(1)

    private let store: any StateStore
    private let queue = BlockingQueue()
    private var unlock: StateStore.Unlock?
    /// The effect that is under way. The core starts one at a time.
    private var work: Task<Message, Never>?
    private var isClosed = false
    /// The last error of the store.
    private(set) var failure: (any Error)?

    init(_ store: any StateStore) { self.store = store }

    func load() async -> Message {
        await locked { store in
            guard let state = try store.load() else { return ["type": "loaded"] }
            guard state.count <= Self.maxStateBytes else { throw StoreError("it is too large", reason: .damaged) }
            guard let text = String(data: state, encoding: .utf8) else {
                throw StoreError("it is not UTF-8", reason: .damaged)
            }
            return ["type": "loaded", "state": text]
        }
    }

    func save(_ state: String) async -> Message {
        await locked { store in
            try store.save(Data(state.utf8))
            return ["type": "done"]
        }
    }

    func remove(orSave emptyState: String) async -> Message {
        guard let removable = store as? any RemovableStore else { return await save(emptyState) }
        return await locked { _ in
            try removable.remove()
            return ["type": "done"]
        }
    }

    /// Releases the lock as soon as the store is idle, and waits for that only briefly.
    func close() async {
        isClosed = true
        // Unless the app has cancelled the call, the core has already waited for the work.
        let patience = work == nil ? Self.releaseWait : Task.isCancelled ? Self.cancellationWait : .zero
        let timer = Task { try await Task.sleep(for: patience) }
        Task {
            _ = await work?.value
            if let unlock { await queue.run(unlock) }
            timer.cancel()
        }
        _ = await timer.result
    }

    private func locked(_ operation: @escaping @Sendable (any StateStore) throws -> Message) async -> Message {
        guard !isClosed else { return ["type": "failed"] }
        let task = Task<Message, Never> { [store] in
            defer { work = nil }
            do {
                if unlock == nil { unlock = try await queue.run { try store.tryLock() } }
                // If the lock came too late, the app has been told that the call failed.
                guard unlock != nil, !isClosed else { return ["type": "in-use"] }
                return try await queue.run { try operation(store) }
            } catch {
                failure = error
                // The message of the app's error is left out, because a database may quote the values of a statement.
                let detail = (error as? StoreError)?.description ?? "\(type(of: error))"
                return ["type": "failed", "detail": detail, "reason": Self.reason(of: error)?.rawValue]
            }
        }
        work = task
        return await task.value
    }

    /// A damaged state can be removed without force, so an error that may pass has no reason.
    private static func reason(of error: any Error) -> StateStoreError? {
        switch error {
        case let error as StateStoreError: error
        case let error as StoreError: error.reason
        case CocoaError.fileWriteOutOfSpace, POSIXError.ENOSPC, POSIXError.EDQUOT: .full
        default: nil
        }
    }
}
