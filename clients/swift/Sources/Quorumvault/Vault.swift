import Foundation

/// One account of a vault. It holds no resources between calls.
///
/// Its methods never block the caller's thread, and calls with the same state wait for each other. Cancelling a call
/// is as safe as a kill: the next ``recover(password:)`` with the same password continues the guess, and an
/// interrupted registration waits for ``resumeRegistration()``. Every method can throw a ``VaultError``.
public struct Vault: Sendable {
    /// Which active key a registration may replace.
    public enum Replace: String, Sendable {
        /// None: the registration succeeds only if the account has no key.
        case nothing
        /// Only the very key that is being stored, if it was registered or recovered with this device's state.
        case same
        /// A key that was registered with this device's state, or the same key as was recovered with it.
        case own
        /// Any key. Ask the user first: the backups under it become unreadable.
        case any
    }

    let connection: Connection
    let store: any StateStore
    let timeout: Duration
    let token: @Sendable (TokenRequest) async throws -> String

    /// Makes the client of one account.
    ///
    /// - Parameters:
    ///   - connection: The vault's addresses and pins.
    ///   - store: Keeps this account's state on this device, for example a ``FileStore``.
    ///   - timeout: For one call with all its retries.
    ///   - token: Returns the account's bearer token, which your server signs. It is asked once for each call, and
    ///     again if a node refuses the token.
    public init(
        connection: Connection, store: any StateStore, timeout: Duration = .seconds(30),
        token: @escaping @Sendable (TokenRequest) async throws -> String
    ) {
        self.connection = connection
        self.store = store
        self.timeout = timeout
        self.token = token
    }

    /// Keeps `backupKey` under `password`. Without a key, it makes a random one.
    ///
    /// `replace` says which earlier key may be replaced. The default destroys no key, and lets a device that has the
    /// key reset a forgotten password. If the vault is unavailable, continue with ``resumeRegistration()``.
    ///
    /// A password that is too easy to guess is refused, and ``VaultError/weakPassword`` says why.
    public func register(
        password: String, backupKey: BackupKey? = nil, replace: Replace = .same
    ) async throws -> Registered {
        try await register(password: password, backupKey: backupKey, replace: replace, allowWeakPassword: false)
    }

    /// Keeps `backupKey` under `password`. With `allowWeakPassword`, that may be weak.
    public func register(
        password: String, backupKey: BackupKey? = nil, replace: Replace = .same, allowWeakPassword: Bool
    ) async throws -> Registered {
        // A new key is never the same, and `nothing` tells the slower of two devices why it has lost.
        let replace = replace == .same && backupKey == nil ? .nothing : replace
        return try await call([
            "type": "register", "password": password, "backup_key": backupKey?.data.base64URL,
            "replace": replace.rawValue, "allow_weak_password": allowWeakPassword,
        ])
    }

    /// Returns the backup key. A wrong password costs a guess, and the right one gives all guesses back.
    public func recover(password: String) async throws -> Recovered {
        try await call(["type": "recover", "password": password])
    }

    /// Keeps the same key under a new password. A wrong `password` costs a guess.
    ///
    /// Exactly one of the two passwords works at any moment.
    @discardableResult
    public func changePassword(from password: String, to newPassword: String) async throws -> Registered {
        try await changePassword(from: password, to: newPassword, allowWeakPassword: false)
    }

    /// Keeps the same key under a new password. Only with `allowWeakPassword` may that be weak.
    @discardableResult
    public func changePassword(
        from password: String, to newPassword: String, allowWeakPassword: Bool
    ) async throws -> Registered {
        try await call([
            "type": "change-password", "password": password, "new_password": newPassword,
            "allow_weak_password": allowWeakPassword,
        ])
    }

    /// Finishes an interrupted registration, or returns nil if there is none.
    ///
    /// The state has no key: ``recover(password:)`` returns it.
    @discardableResult
    public func resumeRegistration() async throws -> Registration? {
        try await (call(["type": "resume-registration"]) as Resumed).registration
    }

    /// Forgets an interrupted registration, and returns whether there was one.
    ///
    /// It needs no network and undoes nothing: ``Status/abandonedIsActive`` says whether the new password is valid.
    @discardableResult
    public func abandonRegistration() async throws -> Bool {
        try await (call(["type": "abandon-registration"]) as Abandoned).existed
    }

    /// Returns the state of the key and the number of guesses left. It costs no guess.
    public func status() async throws -> Status {
        try await call(["type": "status"])
    }

    /// Deletes the account's key. Your backend can undo that for a week.
    ///
    /// With `only`, another registration is a ``VaultError/Kind/conflict``. With nil, the call deletes any key, also
    /// that of another device.
    public func delete(only: RegistrationID? = nil) async throws {
        try await delete(registration: only, final: false)
    }

    /// Deletes any key. With `final`, nobody can bring it back, or a key that was deleted earlier.
    ///
    /// Use this if the password or the key has leaked.
    public func delete(final: Bool) async throws {
        try await delete(registration: nil, final: final)
    }

    /// Deletes the key only if it has this registration. A `final` deletion also accepts an account without a key.
    public func delete(only: RegistrationID, final: Bool) async throws {
        try await delete(registration: only, final: final)
    }

    private func delete(registration: RegistrationID?, final: Bool) async throws {
        let _: Opaque = try await call(["type": "delete", "only": registration, "final": final])
    }

    /// Removes this device's state, for example when it is damaged or the user signs out.
    ///
    /// It asks no node, and the vault keeps the key. The device forgets its pins and its last receipt, so it cannot
    /// notice an earlier rollback.
    ///
    /// - Parameter force: Also removes a state that is too new or inaccessible, or has an interrupted guess or
    ///   registration. If that guess was the last one, the key is lost with it.
    /// - Throws: ``VaultError/Kind/unfinished`` if the state has an interrupted guess or registration.
    public func removeState(force: Bool = false) async throws {
        let _: Opaque = try await call(["type": "remove-state", "force": force])
    }

    private func call<Outcome: Decodable & Sendable>(_ operation: Message) async throws -> Outcome {
        let milliseconds = Int64(exactly: (timeout / .milliseconds(1)).rounded(.up)) ?? .max
        return try await Call(self).run([
            "connection": connection.value, "timeout_ms": milliseconds, "operation": operation,
        ])
    }

    private struct Abandoned: Decodable { let existed: Bool }

    private struct Resumed: Decodable {
        let registration: Registration?

        private enum CodingKeys: CodingKey { case type }

        init(from decoder: any Decoder) throws {
            let type = try decoder.container(keyedBy: CodingKeys.self).decode(String.self, forKey: .type)
            registration = type == "registered" ? try Registration(from: decoder) : nil
        }
    }
}

/// Says which token the vault needs.
public struct TokenRequest: Decodable, Sendable {
    private let vault: String
    /// A node has refused the last token, so do not return it from a cache.
    public let renew: Bool
    /// The token is for the previous vault of a connection file that names two.
    public var isForPreviousVault: Bool { vault == "previous" }
}
