package quorumvault

import kotlin.time.Duration
import kotlin.time.Duration.Companion.milliseconds

/** Whether a call counted a guess. */
public enum class Charged { YES, NO, UNKNOWN }

/**
 * Why a call failed: one class for each thing that an app can do about it. No message has a password, a key or a token.
 *
 * An invalid argument, such as an empty password, causes an [IllegalArgumentException] instead.
 */
public sealed class VaultException(error: Json, cause: Throwable? = null) :
    Exception(error.get<String>("message"), cause) {
    /** Whether this call counted a guess. */
    public val charged: Charged = enumOf(error["charged"])

    /** The id of the call's requests in the logs of the nodes; null if no call was started. */
    public val requestId: String? = error["request_id"]

    /** The node that refused, or else the last one that answered. */
    public val node: Long? = error["node"]

    /** The password is wrong. */
    public class WrongPassword internal constructor(error: Json) : VaultException(error) {
        /** The guesses that are left before the key is destroyed. */
        public val guessesRemaining: Int = error.int("remaining")!!

        /** False if only three data centers were up: then a faulty node cannot be told from a wrong password. */
        public val verified: Boolean = error["verified"]

        /** The guesses that this password cost: 2 if its other Unicode form was tried too. */
        public val counted: Int = error.int("counted")!!
    }

    /** The vault keeps a key that this call may not replace. Nothing was changed. */
    public class AlreadyRegistered internal constructor(error: Json) : VaultException(error) {
        /** The registration of that key. */
        public val registrationId: RegistrationId = RegistrationId(error["registration_id"])
    }

    /** The vault could not answer in time. Repeat the call: the same password continues the same guess. */
    public class Unavailable internal constructor(error: Json) : VaultException(error) {
        /** The most informative cause, such as `unreachable`, `timeout`, `no-quorum` or `busy`. */
        public val reason: String = error["reason"]

        /** How long the vault asked to wait. */
        public val retryAfter: Duration? = error.get<Number?>("retry_after_ms")?.toDouble()?.milliseconds
    }

    /** All guesses are used. Unless one of them proves right in the grace time, the key is destroyed. */
    public class Exhausted internal constructor(error: Json) : VaultException(error)

    /** The key was destroyed after too many wrong guesses. Register a new one. */
    public class Locked internal constructor(error: Json) : VaultException(error)

    /** The vault keeps no key for this account. */
    public class NotRegistered internal constructor(error: Json) : VaultException(error)

    /** Another device proved the password, or registered another key, during this call. */
    public class Superseded internal constructor(error: Json) : VaultException(error)

    /** The record changed during the call. The call itself has changed nothing. */
    public class Conflict internal constructor(error: Json) : VaultException(error)

    /** The state has an interrupted registration to resume or abandon, or an interrupted guess that removal would lose. */
    public class Unfinished internal constructor(error: Json) : VaultException(error)

    /** The token is missing, expired, for another vault, or lacks the scope. */
    public class Denied internal constructor(error: Json) : VaultException(error)

    /** The user must sign in again; a renewed token of the same sign-in is refused too. Then repeat the call. */
    public class SignInRequired internal constructor(error: Json) : VaultException(error)

    /** The vault does not understand this client: a malformed request, or another cipher suite. */
    public class Refused internal constructor(error: Json) : VaultException(error)

    /** An answer contradicts what the client computed, pinned or got from another node. Do not rely on it. */
    public open class Tampered internal constructor(error: Json) : VaultException(error)

    /** Two data centers show that the state belongs to another account than the token. Give each account its own store. */
    public class OtherAccount internal constructor(error: Json) : Tampered(error)

    /** The vault shows an older state than this device has seen before. */
    public class RollbackDetected internal constructor(error: Json) : VaultException(error)

    /** The connection file, or a file that it names, is missing or malformed. */
    public class InvalidConnection internal constructor(error: Json, cause: Throwable?) : VaultException(error, cause)

    /** The state cannot be used. If the [StateStore] has thrown an exception, that is the [cause]. */
    public class Storage internal constructor(error: Json, cause: Throwable?) : VaultException(error, cause) {
        /** One value for each thing that an app can do. */
        public enum class Reason {
            /** The state can never be read again. Call [Vault.removeState], and repeat the call. */
            DAMAGED,

            /** A newer version of this library has written the state. Update the app. */
            TOO_NEW,

            /** The state belongs to another vault. Check the connection file. */
            OTHER_VAULT,

            /** Another call has held the lock until the timeout. Repeat the call later. */
            IN_USE,

            /** The device has no space for the state. Ask the user to free some. */
            FULL,

            /** The store has failed or hangs, or its key is locked. Keep the state, and repeat the call later. */
            INACCESSIBLE,
        }

        /** Why the state cannot be used. */
        public val reason: Reason = enumOf(error["reason"])
    }

    /** The app's token function has thrown [cause], or returned something that is no token. */
    public class TokenFailed internal constructor(error: Json, cause: Throwable?) : VaultException(error, cause)

    /** The text is not the 64 digits of the key. */
    public class MistypedDigits internal constructor(error: Json) : VaultException(error) {
        /** The wrong digits, counted from 1; empty if they are unknown. */
        public val positions: List<Int> = error.get<List<Long>>("positions").map(Long::toInt)
    }

    /** The file was changed or truncated, or the key or the associated data is another. */
    public class DamagedFile internal constructor(error: Json) : VaultException(error)

    /** This library has a fault, or the [Device] cannot run it. */
    public open class Internal internal constructor(error: Json) : VaultException(error)

    /** Argon2id cannot get its 64 MiB of memory. Free some, and repeat the call. */
    public class Device internal constructor(error: Json) : Internal(error)
}

/** The exception for an error of the core. The failures are what the app's own code threw, if anything. */
internal fun exceptionFor(error: Json, storeFailure: Throwable? = null, tokenFailure: Throwable? = null): Exception =
    when (error.get<String>("kind")) {
        "invalid-argument" -> IllegalArgumentException(error.get<String>("message"))
        "wrong-password" -> VaultException.WrongPassword(error)
        "already-registered" -> VaultException.AlreadyRegistered(error)
        "unavailable" -> VaultException.Unavailable(error)
        "exhausted" -> VaultException.Exhausted(error)
        "locked" -> VaultException.Locked(error)
        "not-registered" -> VaultException.NotRegistered(error)
        "superseded" -> VaultException.Superseded(error)
        "conflict" -> VaultException.Conflict(error)
        "unfinished" -> VaultException.Unfinished(error)
        "denied" -> VaultException.Denied(error)
        "sign-in-required" -> VaultException.SignInRequired(error)
        "refused" -> VaultException.Refused(error)
        "tampered" if error.get<Boolean?>("other_account") == true -> VaultException.OtherAccount(error)
        "tampered" -> VaultException.Tampered(error)
        "rollback-detected" -> VaultException.RollbackDetected(error)
        "connection-file" -> VaultException.InvalidConnection(error, null)
        "state" -> VaultException.Storage(error, storeFailure)
        "token-failed" -> VaultException.TokenFailed(error, tokenFailure)
        "mistyped-digits" -> VaultException.MistypedDigits(error)
        "damaged-file" -> VaultException.DamagedFile(error)
        "device" -> VaultException.Device(error)
        else -> VaultException.Internal(error)
    }

internal inline fun <reified T : Enum<T>> enumOf(name: String): T = enumValueOf(name.uppercase().replace('-', '_'))
