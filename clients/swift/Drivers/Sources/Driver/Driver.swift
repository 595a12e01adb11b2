// The Swift package as a client of `quorumvault conformance`: one result for each line with a task.

import Foundation
import Quorumvault

typealias Object = [String: Any]

@main
@MainActor
enum Driver {
    static let features = [
        "token-renewal", "sign-in", "password-change", "failing-state",
        "second-form", "nfd-setting", "if-absent", "succession", "retired", "ranges", "saved-attempts",
        "signed-shares", "one-proof", "second-opinions", "final-deletion",
    ]

    static func main() async throws {
        while let line = readLine() {
            var result: Object
            do {
                result = try await perform(JSONSerialization.jsonObject(with: Data(line.utf8)) as! Object)
            } catch let error as VaultError {
                result = ["outcome": outcome(of: error), "message": "\(error)", "charged": error.charged.rawValue]
                if case .wrongPassword(let remaining, _, _) = error.kind { result["guesses_remaining"] = remaining }
            } catch let error as PasskeyError {
                result = ["outcome": "error", "message": "\(error)"]
            }
            result["features"] = features
            try FileHandle.standardOutput.write(contentsOf: Data((text(result) + "\n").utf8))
        }
    }

    static func perform(_ task: Object) async throws -> Object {
        let password = task["password"] as? String ?? ""
        let associatedData = task["associated_data"] as? String ?? ""
        func file(_ field: String) -> URL { URL(fileURLWithPath: task[field] as! String) }
        var result: Object = ["outcome": "ok"]
        switch task["operation"] as! String {
        case "register":
            _ = try await vault(task).register(password: password, backupKey: key(task), replace: replace(task))
        case "resume":
            try await vault(task).resumeRegistration()
        case "recover":
            result["backup_key"] = hex(try await vault(task).recover(password: password).backupKey)
        case "change-password":
            try await vault(task).changePassword(from: password, to: task["new_password"] as! String)
        case "status":
            result["guesses_remaining"] = try await vault(task).status().guessesRemaining
        case "delete" where task["final"] as? Bool == true:
            try await vault(task).delete(final: true)
        case "delete":
            try await vault(task).delete()
        case "encrypt":
            try await key(task).encrypt(file("source"), to: file("target"), associatedData: associatedData)
        case "decrypt":
            try await key(task).decrypt(file("source"), to: file("target"), associatedData: associatedData)
        case "add-passkey":
            try await passkeys(task).add(key(task), besidePasswordOf: vault(task)).blob.write(to: file("blob"))
        case "use-passkey":
            result["backup_key"] = hex(try await passkeys(task).recover(Data(contentsOf: file("blob"))))
        default:
            return ["outcome": "error", "message": "unknown operation"]
        }
        return result
    }

    static func vault(_ task: Object) throws -> Vault {
        // Each vault's connection file is named after its cluster, as in the task's ranges.
        let previous = task["previous"] as? Object
        var main = connectionFile(task)
        if let ranges = task["ranges"] as? [Any] {
            main = ["ranges": ranges]
        } else if let previous {
            main = ["current": task["cluster_id"]!, "previous": previous["cluster_id"]!]
        } else if let retired = task["retired"] as? String {
            main = ["current": task["cluster_id"]!, "retired": retired]
        }
        var read: [Object] = []
        let connection = try Connection(
            text: text(main), account: task["account"] as? String, platformTrust: !(task["ca_pem"] is String)
        ) { name in
            read.append(name == task["cluster_id"] as? String ? task : previous!)
            return try text(connectionFile(read.last!))
        }
        let current = read.first ?? task
        let token = current["token"] as! String
        let freshToken = current["fresh_token"] as? String ?? token
        let previousToken = previous?["token"] as? String
        let file = FileStore(URL(fileURLWithPath: task["state_dir"] as! String).appendingPathComponent("state.json"))
        let store: any StateStore = task["saves_fail"] as? Bool == true ? FullDisk(file: file) : file
        let timeout = Duration.milliseconds(task["timeout_ms"] as? Int ?? 30_000)
        return Vault(connection: connection, store: store, timeout: timeout) {
            $0.isForPreviousVault ? previousToken! : $0.renew ? freshToken : token
        }
    }

    static func connectionFile(_ vault: Object) -> Object {
        let names = ["cluster_id", "endpoints", "ca_pem", "opaque_public_key", "nfd_guess", "signing_keys"]
        return vault.filter { names.contains($0.key) }
    }

    static func replace(_ task: Object) -> Vault.Replace {
        if task["replace"] as? Bool == true { return .any }
        return task["if_absent"] as? Bool == true ? .nothing : .own
    }

    static func passkeys(_ task: Object) -> Passkeys { Passkeys(SoftAuthenticator(secret: bytes(task["secret"]))) }

    static func key(_ task: Object) -> BackupKey { BackupKey(bytes(task["backup_key"])) }

    static func bytes(_ hex: Any?) -> Data {
        let digits = (hex as! String).map { UInt8($0.hexDigitValue!) }
        return Data(stride(from: 0, to: digits.count, by: 2).map { digits[$0] * 16 + digits[$0 + 1] })
    }

    static func hex(_ key: BackupKey) -> String { key.data.map { String(format: "%02x", $0) }.joined() }

    static func text(_ object: Object) throws -> String {
        String(decoding: try JSONSerialization.data(withJSONObject: object), as: UTF8.self)
    }

    static func outcome(of error: VaultError) -> String {
        switch error.kind {
        case .wrongPassword: "wrong-password"
        case .alreadyRegistered: "already-registered"
        case .tampered: "tampered"
        case .rollbackDetected: "rollback"
        case .refused: "unsupported"
        case .unavailable: "unavailable"
        case .denied: "token"
        case .signInRequired: "sign-in-required"
        case .notRegistered: "not-registered"
        case .exhausted: "exhausted"
        case .locked: "locked"
        case .superseded: "superseded"
        case .conflict: "conflict"
        case .storage: "not-saved"
        default: "error"
        }
    }
}

struct FullDisk: StateStore {
    let file: FileStore

    func tryLock() throws -> Unlock? { try file.tryLock() }
    func load() throws -> Data? { try file.load() }
    func save(_ state: Data) throws { throw CocoaError(.fileWriteOutOfSpace) }
}

/// One passkey, whose output is the salt XOR the secret, as in the drivers of the other packages.
struct SoftAuthenticator: Authenticator {
    let secret: Data

    func create(salt: Data) -> PasskeyAnswer { logIn(credentialID: Data([1, 2, 3]), salt: salt) }

    func logIn(credentialID: Data, salt: Data) -> PasskeyAnswer {
        PasskeyAnswer(
            credentialID: credentialID, prfOutput: zip(salt, secret).map { $0 ^ $1 },
            authenticatorData: Data(repeating: 0x1d, count: 37))
    }
}
