/** One class for each thing that an app can do about a failure. No message contains a secret. */

/** Whether a call counted a guess. It is unknown if a request got no answer. */
export type Charged = "yes" | "no" | "unknown";

/** What every error may know about its call. */
export interface ErrorDetails extends ErrorOptions {
  charged?: Charged;
  requestId?: string | null;
  node?: number | null;
}

/** The base class of this package's errors. Only an argument of the wrong type is a `TypeError`. */
export class VaultError extends Error {
  override name = "VaultError";
  /** Whether this call counted a guess. */
  readonly charged: Charged;
  /** The call's id, with which the ids of its requests in the logs of the nodes begin. */
  readonly requestId: string | null;
  /** The node that refused, or else the last one that answered. */
  readonly node: number | null;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.charged = details.charged ?? "no";
    this.requestId = details.requestId ?? null;
    this.node = details.node ?? null;
  }
}

/** The password is wrong, or probably wrong if that is not `verified`. */
export class WrongPasswordError extends VaultError {
  override name = "WrongPasswordError";

  constructor(
    message: string,
    /** The guesses that are left before the key is destroyed. */
    readonly guessesRemaining: number,
    /** False if so few data centers answered that a faulty node looks like a wrong password. */
    readonly verified = true,
    /** The guesses that this password cost: 2 if its other Unicode form was tried too. */
    readonly counted = 1,
    details: ErrorDetails = { charged: "yes" },
  ) {
    super(message, details);
  }
}

/** All guesses are used. Unless one proves right in the grace time, the key is destroyed. */
export class ExhaustedError extends VaultError {
  override name = "ExhaustedError";
}

/** The key was destroyed after too many wrong guesses. Register a new one. */
export class LockedError extends VaultError {
  override name = "LockedError";
}

/** The vault keeps no key for this account. */
export class NotRegisteredError extends VaultError {
  override name = "NotRegisteredError";
}

/** Another device has changed the account, or the vault has refused the proof. */
export class SupersededError extends VaultError {
  override name = "SupersededError";
}

/** The record changed during the call. The call itself has changed nothing. */
export class ConflictError extends VaultError {
  override name = "ConflictError";
}

/** The vault keeps a key that this call may not replace. Recover it, or ask the user. */
export class AlreadyRegisteredError extends ConflictError {
  override name = "AlreadyRegisteredError";

  constructor(
    message: string,
    /** The registration of that key. */
    readonly registrationId: string,
    details?: ErrorDetails,
  ) {
    super(message, details);
  }
}

/** The state has an interrupted registration, or a guess that `removeState` would throw away. */
export class UnfinishedError extends VaultError {
  override name = "UnfinishedError";
}

/** The token is malformed, expired, for another vault, or lacks the scope. */
export class DeniedError extends VaultError {
  override name = "DeniedError";
}

/** The user must sign in again. A refreshed token of the same sign-in is refused too. */
export class SignInRequiredError extends DeniedError {
  override name = "SignInRequiredError";
}

/** The app's token function failed. Its exception is the `cause`. */
export class TokenError extends VaultError {
  override name = "TokenError";
}

/** The vault does not understand this client, or the connection has too few data centers. */
export class RefusedError extends VaultError {
  override name = "RefusedError";
}

/** Why the vault could not answer. */
export type UnavailableReason =
  | "unreachable"
  | "timeout"
  | "no-quorum"
  | "hsm-unavailable"
  | "ledger-full"
  | "issuer-unavailable"
  | "draining"
  | "busy";

/**
 * What waiting is unlikely to remove. `certificate`: the network intercepts TLS, or the app needs an
 * update. `certificate-dates`: the device's clock is wrong, or the certificates have expired.
 */
export type Obstacle = "certificate" | "certificate-dates";

/**
 * The vault, the token function or the worker did not answer in time. A new call with the same
 * password continues the guess.
 */
export class UnavailableError extends VaultError {
  override name = "UnavailableError";
  /** What keeps this device from most nodes. Browsers do not tell. */
  readonly obstacle: Obstacle | null;

  constructor(
    message: string,
    /** The most informative of the causes. */
    readonly reason: UnavailableReason,
    /** How long the vault asked to wait, if it did. */
    readonly retryAfterMs: number | null = null,
    details: ErrorDetails & { obstacle?: Obstacle } = {},
  ) {
    super(message, details);
    this.obstacle = details.obstacle ?? null;
  }
}

/** The vault shows an older state than this device has seen before. */
export class RollbackDetectedError extends VaultError {
  override name = "RollbackDetectedError";
}

/** An answer contradicts what the client computed, pinned or got from another node. */
export class TamperedError extends VaultError {
  override name = "TamperedError";
  /** True if this is no attack: the state belongs to another account than the token. */
  readonly otherAccount: boolean;

  constructor(message: string, details: ErrorDetails & { otherAccount?: boolean } = {}) {
    super(message, details);
    this.otherAccount = details.otherAccount ?? false;
  }
}

/** Why the state cannot be used. After `damaged`, call `Vault.removeState`. */
export type StorageProblem =
  | "damaged"
  | "too-new"
  | "other-vault"
  | "in-use"
  | "full"
  | "inaccessible";

/** The state cannot be used. If the storage has thrown an exception, that is the `cause`. */
export class StorageError extends VaultError {
  override name = "StorageError";
  /** What is wrong with the state. */
  readonly reason: StorageProblem;

  constructor(message: string, details: ErrorDetails & { reason?: StorageProblem } = {}) {
    super(message, details);
    this.reason = details.reason ?? "inaccessible";
  }
}

/**
 * This device cannot load or run the WebAssembly module or the worker, or it lacks the memory. In
 * Node, a setting of the process may also keep the package from every node.
 */
export class DeviceError extends VaultError {
  override name = "DeviceError";
}

/** The connection file, or a file that it names, is missing or malformed. */
export class ConnectionFileError extends VaultError {
  override name = "ConnectionFileError";
}

/** An argument cannot be used, such as an empty password. Nothing was sent. */
export class InvalidArgumentError extends VaultError {
  override name = "InvalidArgumentError";
}

/** Why a new password is refused: it has under four characters, repeats one, or is common. */
export type PasswordWeakness = "too-short" | "repeated" | "common";

/** The new password is too easy to guess. Nothing was sent, so ask the user for another one. */
export class WeakPasswordError extends InvalidArgumentError {
  override name = "WeakPasswordError";

  constructor(
    message: string,
    /** What is wrong with the password. */
    readonly reason: PasswordWeakness,
  ) {
    super(message);
  }
}

/** The text is not the 64 digits of the key. */
export class MistypedDigitsError extends VaultError {
  override name = "MistypedDigitsError";

  constructor(
    message: string,
    /** The wrong digits, counted from 1. It is empty if they are unknown. */
    readonly positions: readonly number[] = [],
  ) {
    super(message);
  }
}

/** The file was changed or truncated, or it belongs to another key or other associated data. */
export class DamagedFileError extends VaultError {
  override name = "DamagedFileError";
}

/**
 * Why a passkey gave no key. `declined` also stands for a passkey that this device does not have,
 * because browsers do not tell the two apart. After `other-output` the blob is intact, and the
 * passkey may open it on another device.
 */
export type PasskeyProblem =
  | "declined"
  | "unsupported"
  | "other-output"
  | "damaged"
  | "unknown-version";

/** A passkey could not be made or used. Offer the password or the digits. */
export class PasskeyError extends VaultError {
  override name = "PasskeyError";

  constructor(
    message: string,
    /** What went wrong. */
    readonly reason: PasskeyProblem,
    details?: ErrorDetails,
  ) {
    super(message, details);
  }
}
