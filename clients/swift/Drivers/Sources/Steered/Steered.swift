// An app that asks the test what to do at each step of its store and its token function.
// clients/tests/steered_phone.py describes the messages.

import Foundation
import Quorumvault

struct Order: Decodable, Sendable {
    let order: String
    let id: Int?
    let how: String?
    let token: String?
    let operation: String?
    let password: String?
    let backupKey: String?
    let force: Bool?
    let connection: String?
    let platformTrust: Bool?
    let stateFile: String?
    let isRemovable: Bool?
    let timeoutMs: Int?
}

struct AppFailure: Error { let text = "a secret" }

@main
enum Steered {
    static func main() throws {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        var call: Task<Void, Never>?
        while let line = readLine() {
            let order = try decoder.decode(Order.self, from: Data(line.utf8))
            switch order.order {
            case "call": call = Task.detached { Conversation.shared.say(["result": await result(of: order)]) }
            case "cancel": call?.cancel()
            default: Conversation.shared.hear(order)
            }
        }
    }

    static func result(of task: Order) async -> [String: Any] {
        do {
            let vault = try vault(task)
            var key: BackupKey?
            switch task.operation {
            case "register":
                let given = BackupKey(Data(base64Encoded: task.backupKey!)!)
                key = try await vault.register(password: task.password!, backupKey: given).backupKey
            case "recover": key = try await vault.recover(password: task.password!).backupKey
            case "resume": try await vault.resumeRegistration()
            default: try await vault.removeState(force: task.force!)
            }
            return ["kind": "ok", "backup_key": key?.data.base64EncodedString() ?? NSNull()]
        } catch is CancellationError {
            return ["kind": "cancelled"]
        } catch let error as VaultError {
            return [
                "kind": kind(of: error), "message": error.description, "charged": error.charged.rawValue,
                "has_app_failure": error.underlying is AppFailure,
            ]
        } catch {
            return ["kind": "untyped", "message": "\(error)"]
        }
    }

    static func kind(of error: VaultError) -> String {
        let name = "\(error.kind)".prefix { $0 != "(" }.map { $0.isUppercase ? "-" + $0.lowercased() : String($0) }
        let details = [
            error.storageReason?.rawValue, error.isOtherAccount ? "other-account" : nil,
            error.isDeviceFailure ? "device" : nil,
        ]
        return ([name.joined()] + details.compactMap { $0 }).joined(separator: "/")
    }

    static func vault(_ task: Order) throws -> Vault {
        let file = FileStore(URL(fileURLWithPath: task.stateFile!))
        return Vault(
            connection: try Connection(text: task.connection!, platformTrust: task.platformTrust!),
            store: task.isRemovable! ? SteeredRemovableStore(file: file) : SteeredPlainStore(file: file),
            timeout: .milliseconds(task.timeoutMs!)
        ) { _ in
            try await withCheckedThrowingContinuation { continuation in
                Thread.detachNewThread { continuation.resume(with: Result { try step("token") { $0.token! } }) }
            }
        }
    }
}

/// Matches the test's answers to the questions of several threads.
final class Conversation: @unchecked Sendable {
    static let shared = Conversation()

    private let condition = NSCondition()
    private var answers: [Int: Order] = [:]
    private var lastQuestion = 0

    func say(_ message: [String: Any]) {
        FileHandle.standardOutput.write(try! JSONSerialization.data(withJSONObject: message) + Data("\n".utf8))
    }

    func hear(_ answer: Order) {
        condition.withLock { answers[answer.id!] = answer }
        condition.broadcast()
    }

    func ask(_ step: String) -> Order {
        condition.withLock {
            lastQuestion += 1
            let id = lastQuestion
            say(["step": step, "id": id])
            while answers[id] == nil { condition.wait() }
            return answers.removeValue(forKey: id)!
        }
    }
}

/// Blocks until the test has answered, and then does as it says.
func step<Value>(_ name: String, _ action: (Order) throws -> Value) throws -> Value {
    let answer = Conversation.shared.ask(name)
    switch answer.how {
    case "fail": throw AppFailure()
    case "fail-afterwards":
        _ = try action(answer)
        throw AppFailure()
    case "damaged": throw StateStoreError.damaged
    case "full": throw StateStoreError.full
    case "no-space": try FileHandle(forWritingTo: URL(fileURLWithPath: "/dev/full")).write(contentsOf: Data([0]))
    default: break
    }
    return try action(answer)
}

protocol SteeredStore: StateStore {
    var file: FileStore { get }
}

extension SteeredStore {
    func tryLock() throws -> Unlock? {
        guard let unlock = try step("lock", { _ in try file.tryLock() }) else { return nil }
        return { try? step("unlock") { _ in unlock() } }
    }

    func load() throws -> Data? { try step("load") { _ in try file.load() } }
    func save(_ state: Data) throws { try step("save") { _ in try file.save(state) } }
}

struct SteeredPlainStore: SteeredStore {
    let file: FileStore
}

struct SteeredRemovableStore: SteeredStore, RemovableStore {
    let file: FileStore

    func remove() throws { try step("remove") { _ in try file.remove() } }
}
