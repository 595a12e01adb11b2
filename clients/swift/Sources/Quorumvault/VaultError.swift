import Foundation

/// Why a call failed. No message has a password, a key or a token.
///
/// A call whose task was cancelled throws `CancellationError` instead.
public struct VaultError: LocalizedError, CustomStringConvertible, Sendable {
    /// One case for each thing that an app can do about an error.
    public enum Kind: Equatable, Sendable {
        /// The password is wrong, and so many guesses remain before the key is destroyed.
        ///
        /// `verified` is false if too few data centers answered: then a faulty node cannot be told from a wrong
        /// password. `counted` is 2 if the password's other Unicode form was tried too.
        case wrongPassword(guessesRemaining: Int, verified: Bool, counted: Int)
        /// The vault keeps a key that this call may not replace. Nothing was changed.
        case alreadyRegistered(RegistrationID)
        /// The vault could not answer in time. Repeat the call: the same password continues the same guess.
        ///
        /// `reason` is the most informative cause, such as `unreachable`, `timeout`, `no-quorum` or `busy`.
        case unavailable(reason: String, retryAfter: Duration?)
        /// All guesses are used. Unless one of them proves right in the grace time, the key is destroyed.
        case exhausted
        /// The key was destroyed after too many wrong guesses. Register a new one.
        case locked
        /// The vault keeps no key for this account.
        case notRegistered
        /// Another device has changed the account, or the vault has refused the proof.
        case superseded
        /// The record changed during the call. The call itself has changed nothing.
        case conflict
        /// The state has an interrupted registration to resume or abandon, or a guess that its removal would lose.
        case unfinished
        /// The token is missing, expired, for another vault, or lacks the scope.
        case denied
        /// The user must sign in again; a renewed token of the same sign-in is refused too. Then repeat the call.
        case signInRequired
        /// The vault does not understand this client: a malformed request, or another cipher suite.
        case refused
        /// An answer contradicts what the client computed, pinned or got from another node. Do not rely on it.
        case tampered
        /// The vault shows an older state than this device has seen before.
        case rollbackDetected
        /// The connection file, or a file that it names, is missing or malformed, or this platform cannot use it.
        case invalidConnection
        /// The state cannot be used, and ``VaultError/storageReason`` says why.
        case storage
        /// The app's token function has thrown an error, or returned something that is no token.
        case tokenFailed
        /// The text is not the 64 digits of the key. The positions count from 1, and are empty if they are unknown.
        case mistypedDigits(positions: [Int])
        /// The file was changed or truncated, or the key or the associated data is another.
        case damagedFile
        /// An argument is not allowed, such as an empty password, or one that ``VaultError/weakPassword`` explains.
        case invalidArgument
        /// This library has a fault, unless ``VaultError/isDeviceFailure`` is true.
        case `internal`
    }

    /// Why the state cannot be used: one case for each thing that an app can do.
    public enum StorageReason: String, Sendable {
        /// The state can never be read again. Call ``Vault/removeState(force:)``, and repeat the call.
        case damaged
        /// A newer version of this library has written the state. Update the app.
        case tooNew = "too-new"
        /// The state belongs to another vault. Check the connection file.
        case otherVault = "other-vault"
        /// Another call has held the lock until the timeout. Repeat the call later.
        case inUse = "in-use"
        /// The device has no space for the state. Ask the user to free some.
        case full
        /// The store has failed, hangs or is locked. Keep the state, and repeat the call later.
        case inaccessible
    }

    /// What keeps a device from the vault until somebody acts.
    public enum Obstacle: String, Sendable {
        /// The network intercepts TLS, or the app needs an update.
        case certificate
        /// The device's clock is wrong, or the nodes' certificates have expired.
        case certificateDates = "certificate-dates"
    }

    /// Why a new password is too easy to guess.
    public enum WeakPassword: String, Sendable {
        /// It has fewer than four characters.
        case tooShort = "too-short"
        /// It only repeats one character.
        case repeated
        /// It is among the passwords that a thief tries first.
        case common
    }

    /// Whether a call counted a guess.
    public enum Charged: String, Decodable, Sendable {
        case yes, no, unknown
    }

    /// What happened.
    public let kind: Kind
    /// The cause and the next step, in English.
    public let description: String
    /// Whether this call counted a guess.
    public private(set) var charged = Charged.no
    /// The ids of the call's requests in the logs of the nodes begin with this; nil if no call was started.
    public private(set) var requestID: String?
    /// The node that refused, or else the last one that answered.
    public private(set) var node: Int64?
    /// Why the state cannot be used; nil unless the kind is ``Kind/storage``.
    public private(set) var storageReason: StorageReason?
    /// The kind is ``Kind/tampered``, but two data centers show that the state belongs to another account than the
    /// token. Give each account its own store.
    public private(set) var isOtherAccount = false
    /// The kind is ``Kind/internal`` because Argon2id cannot get its 64 MiB of memory. Free some, and repeat the call.
    public private(set) var isDeviceFailure = false
    /// If the vault is unavailable: what keeps this device from most nodes, and is unlikely to pass with time.
    public private(set) var obstacle: Obstacle?
    /// The kind is ``Kind/invalidArgument`` because the new password is weak. Ask the user for another one.
    public private(set) var weakPassword: WeakPassword?
    /// What the app's store, token function or file reader threw.
    public let underlying: (any Error)?

    /// The same text as ``description``.
    public var errorDescription: String? { description }

    /// Makes an error, for example in a fake in an app's tests.
    public init(
        _ kind: Kind, _ description: String, charged: Charged = .no, storageReason: StorageReason? = nil,
        isOtherAccount: Bool = false, isDeviceFailure: Bool = false, obstacle: Obstacle? = nil,
        weakPassword: WeakPassword? = nil, underlying: (any Error)? = nil
    ) {
        self.kind = kind
        self.description = description
        self.charged = charged
        self.storageReason = storageReason
        self.isOtherAccount = isOtherAccount
        self.isDeviceFailure = isDeviceFailure
        self.obstacle = obstacle
        self.weakPassword = weakPassword
        self.underlying = underlying
    }

    init(_ error: CoreError, storeFailure: (any Error)? = nil, tokenFailure: (any Error)? = nil) {
        let kind = error.publicKind
        let underlying = kind == .storage ? storeFailure : kind == .tokenFailed ? tokenFailure : nil
        self.init(kind, error.message, underlying: underlying)
        if kind == .storage { storageReason = error.reason.flatMap(StorageReason.init) }
        isOtherAccount = error.otherAccount == true
        isDeviceFailure = error.kind == "device"
        obstacle = error.obstacle.flatMap(Obstacle.init)
        if error.kind == "weak-password" { weakPassword = error.reason.flatMap(WeakPassword.init) }
        charged = error.charged
        requestID = error.requestId
        node = error.node
    }
}

/// An error as the core writes it.
struct CoreError: Decodable {
    let kind: String
    let message: String
    let charged: VaultError.Charged
    let requestId: String?
    let node: Int64?
    let remaining: Int?
    let verified: Bool?
    let counted: Int?
    let registrationId: RegistrationID?
    let reason: String?
    let obstacle: String?
    let otherAccount: Bool?
    let retryAfterMs: Double?
    let positions: [Int]?

    var publicKind: VaultError.Kind {
        switch kind {
        case "wrong-password":
            .wrongPassword(guessesRemaining: remaining ?? 0, verified: verified ?? false, counted: counted ?? 1)
        case "already-registered": registrationId.map { .alreadyRegistered($0) } ?? .conflict
        case "unavailable": .unavailable(reason: reason ?? "", retryAfter: retryAfterMs.map { .milliseconds($0) })
        case "exhausted": .exhausted
        case "locked": .locked
        case "not-registered": .notRegistered
        case "superseded": .superseded
        case "conflict": .conflict
        case "unfinished": .unfinished
        case "denied": .denied
        case "sign-in-required": .signInRequired
        case "refused": .refused
        case "tampered": .tampered
        case "rollback-detected": .rollbackDetected
        case "connection-file": .invalidConnection
        case "state": .storage
        case "token-failed": .tokenFailed
        case "mistyped-digits": .mistypedDigits(positions: positions ?? [])
        case "damaged-file": .damagedFile
        case "invalid-argument", "weak-password": .invalidArgument
        default: .internal
        }
    }
}
