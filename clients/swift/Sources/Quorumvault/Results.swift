/// Names one registration of a key under a password. It is no secret.
public struct RegistrationID: RawRepresentable, Codable, Hashable, Sendable {
    /// The id in base64url.
    public let rawValue: String

    /// Takes the ``rawValue`` of an id that the app has stored.
    public init(rawValue: String) { self.rawValue = rawValue }
}

/// A registration that has become active.
public struct Registration: Decodable, Sendable {
    /// Changes with every registration and every new password.
    public let id: RegistrationID
    /// Three data centers keep exactly what this device sealed, and four or more took part in its start.
    public let confirmed: Bool
    /// Why it is not confirmed, one sentence each. Recover once through other data centers to confirm it.
    public let doubts: [String]

    /// For the fakes in an app's tests.
    public init(id: RegistrationID, confirmed: Bool = true, doubts: [String] = []) {
        (self.id, self.confirmed, self.doubts) = (id, confirmed, doubts)
    }

    private enum CodingKeys: String, CodingKey {
        case id = "registrationId"
        case confirmed, doubts
    }
}

/// A registration that has become active, with its key.
public struct Registered: Decodable, Sendable {
    /// The key that the vault keeps now.
    public let backupKey: BackupKey
    /// Its id, and whether it is confirmed.
    public let registration: Registration
    /// The id of that registration, under the same name as in ``Recovered``.
    public var registrationID: RegistrationID { registration.id }

    /// For the fakes in an app's tests.
    public init(backupKey: BackupKey, registration: Registration) {
        (self.backupKey, self.registration) = (backupKey, registration)
    }

    @_documentation(visibility: internal)
    public init(from decoder: any Decoder) throws {
        backupKey = try Recovered(from: decoder).backupKey
        registration = try Registration(from: decoder)
    }
}

/// The result of ``Vault/recover(password:)``.
public struct Recovered: Decodable, Sendable {
    /// The key that the vault keeps.
    public let backupKey: BackupKey
    /// The registration of that key.
    public let registrationID: RegistrationID

    /// For the fakes in an app's tests.
    public init(backupKey: BackupKey, registrationID: RegistrationID) {
        (self.backupKey, self.registrationID) = (backupKey, registrationID)
    }

    private enum CodingKeys: String, CodingKey {
        case backupKey
        case registrationID = "registrationId"
    }
}

/// What the vault keeps for the account.
public struct Status: Decodable, Sendable {
    /// The state of an account's key.
    public enum State: String, Decodable, Sendable {
        /// The vault keeps no key.
        case notRegistered = "none"
        /// The password can be tried.
        case active
        /// All guesses are used, and the grace time is running.
        case exhausted
        /// The key was destroyed after too many wrong guesses.
        case locked
    }

    /// What is left of a move from a previous vault. In each case ``Vault/recover(password:)`` does the rest.
    public enum Move: String, Decodable, Sendable {
        /// The key is still in the previous vault.
        case due
        /// A copy may be left there.
        case unfinished
        /// Another device has moved the account.
        case elsewhere
    }

    /// The state of the key.
    public let state: State
    /// The active registration.
    public let registrationID: RegistrationID?
    /// The guesses that are left; nil if there is no key.
    public let guessesRemaining: Int?
    /// The guesses that the right password gives back.
    public let limit: Int
    /// The active registration is the last one that was made with this device's state.
    public let mine: Bool
    /// The vault was restored from a backup, so the key or the password may be an earlier one.
    public let restored: Bool
    /// The state has a registration to resume or abandon.
    public let unfinishedRegistration: Bool
    /// What is left of a move from a previous vault.
    public let move: Move?
    /// The registration in the previous vault from which this device made the active one, with the same key.
    public let movedFrom: RegistrationID?
    /// The registration that this device abandoned last has taken effect, so its password and key are the valid ones.
    public let abandonedIsActive: Bool

    /// For the fakes in an app's tests.
    public init(
        state: State, registrationID: RegistrationID? = nil, guessesRemaining: Int? = nil, limit: Int = 10,
        mine: Bool = false, restored: Bool = false, unfinishedRegistration: Bool = false, move: Move? = nil,
        movedFrom: RegistrationID? = nil, abandonedIsActive: Bool = false
    ) {
        self.state = state
        self.registrationID = registrationID
        self.guessesRemaining = guessesRemaining
        self.limit = limit
        self.mine = mine
        self.restored = restored
        self.unfinishedRegistration = unfinishedRegistration
        self.move = move
        self.movedFrom = movedFrom
        self.abandonedIsActive = abandonedIsActive
    }

    private enum CodingKeys: String, CodingKey {
        case registrationID = "registrationId"
        case state, guessesRemaining, limit, mine, restored, unfinishedRegistration, move, movedFrom, abandonedIsActive
    }
}

extension Status {
    /// JSON that an app has written for an earlier release has no `abandonedIsActive`.
    @_documentation(visibility: internal)
    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        try self.init(
            state: fields.decode(State.self, forKey: .state),
            registrationID: fields.decodeIfPresent(RegistrationID.self, forKey: .registrationID),
            guessesRemaining: fields.decodeIfPresent(Int.self, forKey: .guessesRemaining),
            limit: fields.decode(Int.self, forKey: .limit),
            mine: fields.decode(Bool.self, forKey: .mine),
            restored: fields.decode(Bool.self, forKey: .restored),
            unfinishedRegistration: fields.decode(Bool.self, forKey: .unfinishedRegistration),
            move: fields.decodeIfPresent(Move.self, forKey: .move),
            movedFrom: fields.decodeIfPresent(RegistrationID.self, forKey: .movedFrom),
            abandonedIsActive: fields.decodeIfPresent(Bool.self, forKey: .abandonedIsActive) ?? false)
    }
}
