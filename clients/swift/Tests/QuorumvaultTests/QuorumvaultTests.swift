// The tests that need no vault.

import Foundation
import XCTest

@testable import Quorumvault

final class QuorumvaultTests: XCTestCase {
    let key = BackupKey(Data(0..<32))
    let folder = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString)
    let connectionFile = """
        {"cluster_id": "00112233-4455-6677-8899-aabbccddeeff",
         "endpoints": [{"url": "https://localhost:1", "node": 1, "seat": 1}]}
        """

    override func setUpWithError() throws {
        try FileManager.default.createDirectory(at: folder, withIntermediateDirectories: false)
    }

    override func tearDownWithError() throws { try FileManager.default.removeItem(at: folder) }

    func testDigitsAreReadBackAndATypingErrorIsLocated() async throws {
        let mistyped = try "7" + key.digits().dropFirst()
        await expect(.mistypedDigits(positions: [1])) { try key.checkDigits(mistyped) }
        await expect(.mistypedDigits(positions: [1])) { try await BackupKey(digits: mistyped, keyIDs: [key.id()]) }
        let read = try await BackupKey(digits: key.digits())
        XCTAssertEqual(read, key)
    }

    func testAKeyDoesNotShowItself() throws {
        var dumped = ""
        dump(key, to: &dumped)
        XCTAssertEqual(dumped, "- BackupKey(32 bytes)\n")
        XCTAssertNotEqual(try BackupKey.random(), try BackupKey.random())
    }

    func testNeitherAResultNorAnErrorShowsASecret() async throws {
        let key = BackupKey(Data(repeating: 173, count: 32))
        let id = RegistrationID(rawValue: "id")
        let connection = try Connection(text: connectionFile, platformTrust: true)
        let vault = Vault(connection: connection, store: FileStore(file("state")), timeout: .milliseconds(100)) { _ in
            "hunter2"
        }
        var values: [Any] = [
            vault, Recovered(backupKey: key, registrationID: id),
            Registered(backupKey: key, registration: Registration(id: id)),
        ]
        do { _ = try await vault.register(password: "hunter2", backupKey: key) } catch { values.append(error) }
        do { _ = try await vault.recover(password: "hunter2") } catch { values.append(error) }
        do { _ = try await key.checkPassword("hunter2", against: Data()) } catch { values.append(error) }
        do { try key.checkDigits("hunter2") } catch { values.append(error) }
        XCTAssertEqual(values.count, 7)
        var printed = "\(values) \(String(reflecting: values))"
        dump(values, to: &printed)
        XCTAssertEqual(["hunter2", "- 173\n", "173, 173", "ra2tra2t"].filter { printed.contains($0) }, [])
    }

    func testAWeakPasswordIsAnInvalidArgumentWithAReason() async throws {
        let connection = try Connection(text: connectionFile, platformTrust: true)
        let vault = Vault(connection: connection, store: FileStore(file("state"))) { _ in "token" }
        let reasons: [String: VaultError.WeakPassword] = ["1": .tooShort, "777777": .repeated, "Пароль": .common]
        for (password, reason) in reasons {
            do {
                _ = try await vault.register(password: password, backupKey: BackupKey(Data(count: 32)))
                XCTFail("the password was accepted")
            } catch let error as VaultError {
                XCTAssertEqual(error.kind, .invalidArgument)
                XCTAssertEqual(error.weakPassword, reason)
            }
        }
    }

    func testNoMoreComputationsRunAtOnceThanThereAreCores() async throws {
        let cores = ProcessInfo.processInfo.activeProcessorCount
        let places = DispatchSemaphore(value: cores)
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<4 * cores {
                group.addTask {
                    try await Places.stretches.run {
                        guard places.wait(timeout: .now()) == .success else { return XCTFail("all cores are busy") }
                        Thread.sleep(forTimeInterval: 0.01)
                        places.signal()
                    }
                }
            }
            try await group.waitForAll()
        }
    }

    func testAFileOpensOnlyWholeAndLeavesNothingOtherwise() async throws {
        for size in [0, 256 * 1024, 1_100_000] {
            let plain = Data(repeating: 7, count: size)
            try plain.write(to: file("plain"))
            try await key.encrypt(file("plain"), to: file("sealed"), associatedData: "chat")
            try await key.decrypt(file("sealed"), to: file("opened"), associatedData: "chat")
            await expect(.damagedFile) { try await key.decrypt(file("sealed"), to: file("other")) }
            try Data(contentsOf: file("sealed")).dropLast().write(to: file("sealed"))
            await expect(.damagedFile) {
                try await key.decrypt(file("sealed"), to: file("opened"), associatedData: "chat")
            }
            XCTAssertEqual(try Data(contentsOf: file("opened")), plain)
            XCTAssertEqual(try names(in: folder), ["opened", "plain", "sealed"])
        }
    }

    func testTheReminderCheckKnowsThePasswordInEitherUnicodeForm() async throws {
        let check = try await key.makePasswordCheck("caf\u{e9}")
        let matches = try await [
            key.checkPassword("cafe\u{301}", against: check), key.checkPassword("cafe", against: check),
        ]
        XCTAssertEqual(matches, [true, false])
        await expect(.invalidArgument) { try await key.makePasswordCheck("") }
    }

    func testAStateFileIsPrivateAndHasOneLock() throws {
        let store = FileStore(file("new/folder/state.json"))
        let unlock = try XCTUnwrap(store.tryLock())
        XCTAssertNil(try store.tryLock())
        XCTAssertNil(try store.load())
        try store.save(Data("first".utf8))
        try store.save(Data("second".utf8))
        unlock()
        try XCTUnwrap(store.tryLock())()
        XCTAssertEqual(try store.load(), Data("second".utf8))
        let attributes = try FileManager.default.attributesOfItem(atPath: file("new/folder/state.json").path)
        XCTAssertEqual((attributes[.posixPermissions] as? NSNumber)?.intValue, 0o600)
        XCTAssertEqual(try names(in: file("new/folder")), ["state.json", "state.json.lock"])
    }

    func testAMissingOrMalformedConnectionFileIsRefused() async {
        await expect(.invalidConnection) { try Connection(file: file("missing.json"), platformTrust: true) }
        await expect(.invalidConnection) { try Connection(text: "{", platformTrust: true) }
    }

    func testEveryAuthorityOfAFileIsRead() throws {
        let pem = ["AQ\r\nID", "BA=="].map { "-----BEGIN CERTIFICATE-----\n\($0)\n-----END CERTIFICATE-----\n" }
        for between in ["", "\n\n", "# new\n", "\u{feff}", "# -----BEGIN CERTIFICATE-----\n# AQID\n"] {
            let found = try Connection.certificates(in: pem.joined(separator: between))
            XCTAssertEqual(found, [Data([1, 2, 3]), Data([4])])
        }
        XCTAssertThrowsError(try Connection.certificates(in: pem.joined().replacingOccurrences(of: "BA", with: "B?")))
    }

    #if !canImport(Security)
        func testAPlatformThatCannotPinRefusesToTry() async {
            let error = await expect(.invalidConnection) { try Connection(text: connectionFile) }
            XCTAssertEqual(error?.description.contains("cannot pin"), true)
        }
    #endif

    func testAStoresErrorIsKeptAndItsTextStaysOutOfTheMessage() async throws {
        struct Broken: Error { let text = "a secret" }
        let vault = try vault(Intercepted(file: FileStore(file("state.json"))) { throw Broken() })
        let error = await expect(.storage) { try await vault.status() }
        XCTAssert(error?.underlying is Broken)
        XCTAssertEqual(error?.description.contains("a secret"), false)
    }

    func testACancelledCallKeepsTheLockUntilItsStoreHasReturned() async throws {
        let store = FileStore(file("state.json"))
        let entered = expectation(description: "the store is loading")
        let mayReturn = DispatchSemaphore(value: 0)
        let vault = try vault(
            Intercepted(file: store) {
                entered.fulfill()
                mayReturn.wait()
            })
        let call = Task { try await vault.status() }
        await fulfillment(of: [entered], timeout: 60)
        call.cancel()
        XCTAssertNil(try store.tryLock())
        mayReturn.signal()
        guard case .failure(is CancellationError) = await call.result else { return XCTFail("it was not cancelled") }
        try XCTUnwrap(store.tryLock())()
    }

    func testASwitchThatWasWrittenForRelease030StaysExhaustive() throws {
        let json = #"{"kind": "device", "message": "", "charged": "no"}"#
        let error = VaultError(try JSONDecoder().decode(CoreError.self, from: Data(json.utf8)))
        switch error.kind {
        case .internal: XCTAssert(error.isDeviceFailure)
        case .wrongPassword, .alreadyRegistered, .unavailable, .exhausted, .locked, .notRegistered, .superseded,
            .conflict, .unfinished, .denied, .signInRequired, .refused, .tampered, .rollbackDetected,
            .invalidConnection, .storage, .tokenFailed, .mistypedDigits, .damagedFile, .invalidArgument:
            XCTFail("the kind is \(error.kind)")
        }
    }

    private func file(_ name: String) -> URL { folder.appendingPathComponent(name) }

    private func names(in folder: URL) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: folder.path).sorted()
    }

    private func vault(_ store: any StateStore) throws -> Vault {
        Vault(connection: try Connection(text: connectionFile, platformTrust: true), store: store) { _ in "token" }
    }

    @discardableResult
    private func expect<Value>(
        _ kind: VaultError.Kind, line: UInt = #line, _ action: () async throws -> Value
    ) async -> VaultError? {
        do {
            _ = try await action()
            XCTFail("no error was thrown", line: line)
            return nil
        } catch {
            XCTAssertEqual((error as? VaultError)?.kind, kind, "\(error)", line: line)
            return error as? VaultError
        }
    }
}

/// A store that runs `onLoad` in place of reading.
private struct Intercepted: StateStore {
    let file: FileStore
    let onLoad: @Sendable () throws -> Void

    func tryLock() throws -> Unlock? { try file.tryLock() }
    func save(_ state: Data) throws { try file.save(state) }
    func load() throws -> Data? {
        try onLoad()
        return nil
    }
}
