import {
  requireBytes,
  requireOneOf,
  requireOptions,
  requireString,
  requireText,
} from "./arguments.js";
import { type Account, runCall } from "./call.js";
import { readConnection } from "./connection.js";
import { InvalidArgumentError } from "./errors.js";
import {
  fromBase64Url,
  isUnicode,
  type Operation,
  type RegisteredOutcome,
  type StatusOutcome,
  toBase64Url,
} from "./messages.js";
import type {
  CallOptions,
  DeleteOptions,
  NewPasswordOptions,
  RegisterOptions,
  RemoveStateOptions,
  Token,
  VaultOptions,
} from "./options.js";
import { isServer, platform, USE_NODE_ENTRY } from "./platform.js";
import type { Recovered, Registered, Registration, Status } from "./results.js";
import type { StateStorage } from "./storage.js";

/** A longer delay makes a timer of JavaScript fire at once. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

const OPTIONS: readonly string[] = [
  "connection",
  "account",
  "token",
  "previousToken",
  "storage",
  "timeoutMs",
  "publicCertificates",
  "onWarning",
] satisfies (keyof VaultOptions)[];

/** A `#private` field would fail behind a Proxy, as in Vue. */
const RUN = Symbol("run");

type Run = <Outcome>(operation: Operation, options: CallOptions) => Promise<Outcome>;

/**
 * One account of a vault. It needs no closing.
 *
 * Calls that share a storage take turns, also between tabs and processes. Besides the errors that a
 * method names, each may throw `UnavailableError`, `DeniedError`, `SignInRequiredError`,
 * `TokenError`, `StorageError`, `TamperedError`, `RollbackDetectedError` or `RefusedError`. A call
 * with a password may also throw `DeviceError`.
 */
export class Vault {
  /** A function does not print the token that it holds. */
  private readonly [RUN]: Run;

  private constructor(run: Run) {
    this[RUN] = run;
  }

  /**
   * Loads the WebAssembly module and reads the connection file. It asks no node yet.
   *
   * @throws `ConnectionFileError`, which names what is wrong.
   * @throws `DeviceError` if the module cannot be loaded.
   */
  static async open(options: VaultOptions): Promise<Vault> {
    const name = requireText(requireOptions(options).account, "account");
    const { token, previousToken, publicCertificates = false } = options;
    requireOneOf(publicCertificates, [true, false], "publicCertificates");
    for (const option of Object.keys(options).filter((each) => !OPTIONS.includes(each))) {
      const advice = "addresses and pins belong in the connection file";
      warn(`Vault.open ignores the unknown option ${option}; ${advice}`, options.onWarning);
    }
    if (isServer() && !platform.sendPinned && !publicCertificates) {
      const advice = `${USE_NODE_ENTRY}; to accept this, pass publicCertificates: true`;
      warn(`the entry point for browsers cannot pin the vault's CA; ${advice}`, options.onWarning);
    }
    const connection = await readConnection(options.connection, name, publicCertificates);
    const current = tokenFunction(token, connection.current.cluster_id, "token");
    const previous = connection.previous
      ? tokenFunction(previousToken, connection.previous.cluster_id, "previousToken")
      : current;
    const account: Account = {
      storage: checkedStorage(options.storage ?? (await platform.defaultStorage(name))),
      token: (vault, renew, signal) => (vault === "current" ? current : previous)(renew, signal),
      warn: (message) => warn(message, options.onWarning),
    };
    const defaultMs = checkedTimeout(options.timeoutMs);
    return new Vault((operation, callOptions) => {
      const timeout_ms = checkedTimeout(requireOptions(callOptions).timeoutMs) ?? defaultMs;
      return runCall({ connection, timeout_ms, operation }, account, callOptions.signal);
    });
  }

  /**
   * Keeps a backup key under a password. By default the key is new, and the account must have none.
   * To reset a forgotten password, pass the `backupKey` that this device has registered or recovered.
   *
   * @param password - As the user typed it; do not trim or normalize it.
   * @throws `WeakPasswordError` if the password is too easy to guess.
   * @throws `AlreadyRegisteredError` if the account has a key that may not be replaced.
   * @throws `UnfinishedError` if an interrupted registration must be resumed or abandoned first.
   * @throws `ConflictError` or `SupersededError` if another device was faster.
   */
  async register(password: string, options: RegisterOptions = {}): Promise<Registered> {
    requireOptions(options, ["allowWeakPassword", "backupKey", "replace", "signal", "timeoutMs"]);
    const { backupKey, replace = "same" } = options;
    requireOneOf(replace, ["same", "nothing", "own", "any"], "replace");
    const operation = {
      type: "register",
      password: requireString(password, "password"),
      backup_key:
        backupKey === undefined ? null : toBase64Url(requireBytes(backupKey, "backupKey")),
      // A new key is never the same, and `nothing` tells the slower of two devices why it has lost.
      replace: replace === "same" && backupKey === undefined ? "nothing" : replace,
      allow_weak_password: options.allowWeakPassword === true,
    };
    return toRegistered(await this[RUN](operation, options));
  }

  /**
   * Returns the backup key. A wrong password costs a guess, and the right one gives all back. If
   * the call is interrupted, the next one with the same password continues the same guess.
   *
   * @throws `WrongPasswordError`, with the number of guesses that remain.
   * @throws `NotRegisteredError`, `ExhaustedError` or `LockedError` if no guess is possible.
   * @throws `SupersededError` if the user must type the password again. Never repeat the call unasked.
   */
  async recover(password: string, options: CallOptions = {}): Promise<Recovered> {
    const operation = { type: "recover", password: requireString(password, "password") };
    const outcome = await this[RUN]<{ backup_key: string; registration_id: string }>(
      operation,
      options,
    );
    return hidingKey({
      backupKey: fromBase64Url(outcome.backup_key),
      registrationId: outcome.registration_id,
    });
  }

  /**
   * Keeps the same key under a new password. Exactly one of the two passwords works at any moment.
   *
   * @throws The errors of {@link Vault.recover}, and then those of {@link Vault.register}.
   */
  async changePassword(
    password: string,
    newPassword: string,
    options: NewPasswordOptions = {},
  ): Promise<Registered> {
    const operation = {
      type: "change-password",
      password: requireString(password, "password"),
      new_password: requireString(newPassword, "newPassword"),
      allow_weak_password: requireOptions(options).allowWeakPassword === true,
    };
    return toRegistered(await this[RUN](operation, options));
  }

  /**
   * Finishes an interrupted registration. The state has no key, so only `recover` can return it.
   *
   * @returns null if there is nothing to finish.
   */
  async resumeRegistration(options: CallOptions = {}): Promise<Registration | null> {
    type Outcome = RegisteredOutcome | { type: "nothing-to-resume" };
    const outcome = await this[RUN]<Outcome>({ type: "resume-registration" }, options);
    return outcome.type === "registered" ? toRegistration(outcome) : null;
  }

  /**
   * Forgets an interrupted registration, and returns whether there was one. It needs no network and
   * undoes nothing: `abandonedIsActive` in the status says whether the new password is valid.
   */
  async abandonRegistration(options: CallOptions = {}): Promise<boolean> {
    const operation = { type: "abandon-registration" };
    return (await this[RUN]<{ existed: boolean }>(operation, options)).existed;
  }

  /** Returns the state of the key and the guesses that remain. It costs no guess. */
  async status(options: CallOptions = {}): Promise<Status> {
    const outcome = await this[RUN]<StatusOutcome>({ type: "status" }, options);
    return {
      state: outcome.state,
      registrationId: outcome.registration_id,
      guessesRemaining: outcome.guesses_remaining,
      limit: outcome.limit,
      mine: outcome.mine,
      restored: outcome.restored,
      move: outcome.move,
      movedFrom: outcome.moved_from,
      unfinishedRegistration: outcome.unfinished_registration,
      abandonedIsActive: outcome.abandoned_is_active,
    };
  }

  /**
   * Deletes the account's key. Unless that is `final`, your backend can undo it for a week.
   *
   * @throws `ConflictError` if another registration than `only` is active, or the record changed.
   */
  async delete(options: DeleteOptions = {}): Promise<void> {
    const { final = false } = requireOptions(options, ["only", "final", "signal", "timeoutMs"]);
    requireOneOf(final, [true, false], "final");
    // An id that is null or undefined must not turn into the permission to delete any key.
    const only = "only" in options ? requireText(options.only, "only") : null;
    await this[RUN]({ type: "delete", only, final }, options);
  }

  /**
   * Removes what this device keeps about the account. It asks no node, and the vault keeps the key.
   * The device then acts as a new one.
   *
   * @throws `UnfinishedError` if a guess or a registration is unfinished, unless `force` is set.
   * @throws `StorageError` if the state is too new or cannot be read now, unless `force` is set.
   */
  async removeState(options: RemoveStateOptions = {}): Promise<void> {
    const { force = false } = requireOptions(options, ["force", "signal", "timeoutMs"]);
    requireOneOf(force, [true, false], "force");
    await this[RUN]({ type: "remove-state", force }, options);
  }
}

function tokenFunction(token: Token | undefined, clusterId: string, name: string) {
  if (typeof token !== "string" && typeof token !== "function") {
    throw new TypeError(`${name} must be a string, or a function that returns one`);
  }
  return async (renew: boolean, signal: AbortSignal) => {
    const text = typeof token === "string" ? token : await token({ clusterId, renew, signal });
    if (typeof text === "string" && isUnicode(text)) return text;
    throw new TypeError("the result of the token function must be a string of whole characters");
  };
}

/** A log that fails must not cost the caller its result, which may be a new key. */
function warn(message: string, log = warnOnConsole): void {
  (async () => log(message))().catch(() => warnOnConsole(message));
}

function warnOnConsole(message: string): void {
  console.warn(`quorumvault: ${message}`);
}

function checkedStorage(storage: StateStorage): StateStorage {
  const methods = [storage.tryLock, storage.load, storage.save];
  if (methods.every((method) => typeof method === "function")) return storage;
  throw new TypeError("storage must have the methods tryLock, load and save, as FileStorage has");
}

function checkedTimeout(ms: number | undefined): number | undefined {
  if (ms === undefined) return undefined;
  if (typeof ms === "number" && ms > 0 && ms <= MAX_TIMEOUT_MS) return Math.ceil(ms);
  throw new InvalidArgumentError(`timeoutMs must be a number from 1 to ${MAX_TIMEOUT_MS}`);
}

function toRegistration(outcome: RegisteredOutcome): Registration {
  const { confirmed, doubts } = outcome;
  return { registrationId: outcome.registration_id, confirmed, doubts };
}

function toRegistered(outcome: RegisteredOutcome): Registered {
  return hidingKey({ ...toRegistration(outcome), backupKey: fromBase64Url(outcome.backup_key) });
}

/**
 * Keeps the key out of what `console.log` and `JSON.stringify` make of a result. Apps store, copy
 * and compare the key and the result, so both stay ordinary objects in every other way.
 *
 * JSON gets no placeholder, because a program that reads it back would take that for the key.
 */
function hidingKey<Result extends Recovered>(result: Result): Result {
  const key = result.backupKey;
  const showing = (inPlaceOfKey: object) => ({
    value(this: Result): object {
      const { backupKey, ...others } = this;
      return backupKey === key ? { ...others, ...inPlaceOfKey } : { ...this };
    },
    writable: true,
    configurable: true,
  });
  const placeholder = { backupKey: `BackupKey(${key.length} bytes)` };
  return Object.defineProperties(result, {
    toJSON: showing({}),
    [Symbol.for("nodejs.util.inspect.custom")]: showing(placeholder),
  });
}
