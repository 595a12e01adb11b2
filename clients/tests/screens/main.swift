// Performs one cell of the manual's table for each line of input. test_screens.py fills in the cells.

import Foundation
import Quorumvault

/// Both results must have the properties that the table names.
protocol KeyResult: Sendable {
    var backupKey: BackupKey { get }
    var registrationID: RegistrationID { get }
}
extension Registered: KeyResult {}
extension Recovered: KeyResult {}

func shown(_ value: any Sendable) -> String {
    switch value {
    case let key as BackupKey: key.data.base64EncodedString()
    case let data as Data: data.base64EncodedString()
    case let id as RegistrationID: id.rawValue
    case is String, is Bool: "\(value)"
    default: ""
    }
}

func name(of error: VaultError) -> String {
    if error.weakPassword != nil { return "WeakPassword" }
    let name = "\(error.kind)".prefix { $0 != "(" }
    return name.prefix(1).uppercased() + name.dropFirst()
}

func perform(_ fields: [String], after result: (any KeyResult)!) async throws -> any Sendable {
    let connection = try Connection(file: URL(filePath: fields[1]), platformTrust: true)
    let vault = Vault(connection: connection, store: FileStore(URL(filePath: fields[2]))) { _ in fields[3] }
    let (password, old, text, keyIDs) = (fields[4], fields[5], fields[8], [fields[9]])
    let key = BackupKey(Data(base64Encoded: fields[6])!)
    let id = RegistrationID(rawValue: fields[7])
    let check = Data(base64Encoded: fields[10])!
    switch fields[0] {
    // CELLS
    default: fatalError(fields[0])
    }
}

var latest: (any KeyResult)?
while let line = readLine() {
    var answer: String
    do {
        let value = try await perform(line.components(separatedBy: "\t"), after: latest)
        latest = value as? any KeyResult ?? latest
        answer = "ok\t" + shown(value).replacingOccurrences(of: "\n", with: " ")
    } catch let error as VaultError {
        answer = "\(name(of: error))\t\(error)"
    }
    FileHandle.standardOutput.write(Data("\(answer)\n".utf8))
}
