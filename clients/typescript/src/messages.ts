/** The JSON messages of the Rust core (clients/core/README.md), and their errors as classes. */

import * as errors from "./errors.js";

export const MAX_STATE_BYTES = 65_536;

export type VaultRole = "current" | "previous";

export interface Connection {
  current: { cluster_id: string; ca_pem: string | null };
  previous: { cluster_id: string; ca_pem: string | null } | null;
}

export type ConnectionReading =
  | { type: "missing"; path: string }
  | { type: "ready"; connection: Connection };

export interface Task {
  connection?: Connection;
  timeout_ms?: number;
  operation: Operation;
}

export interface Operation {
  type: string;
  [field: string]: unknown;
}

export interface Race {
  id: number;
  places: number;
}

export interface Send {
  type: "send";
  vault: VaultRole;
  method: string;
  url: string;
  headers: Record<string, string>;
  body: string | null;
  timeout_ms: number;
  connect_timeout_ms: number;
  max_answer_bytes: number;
  peer: unknown;
  race?: Race | null;
  connect_only?: boolean;
}

export type StorageEffect =
  | { type: "load" }
  | { type: "save"; state: string }
  | { type: "remove"; state: string };

export type Effect = { id: number } & (
  | Send
  | StorageEffect
  | { type: "token"; vault: VaultRole; renew: boolean }
  | { type: "sleep"; ms: number }
  | { type: "stretch"; input: string }
);

export type NoAnswerCause =
  | "not-connected"
  | "connect-timeout"
  | errors.Obstacle
  | "outrun"
  | "connected"
  | "timeout"
  | "lost"
  | "too-large"
  | "network";

export type SendResult =
  | {
      type: "no-answer";
      cause: NoAnswerCause;
      detail?: string;
      /** Not for the core: the setting of the host that stops every request, and its remedy. */
      setting?: string;
      /** The same, for a setting whose error is an `UnavailableError` and not a `DeviceError`. */
      advice?: string;
    }
  | {
      type: "answer";
      status: number;
      body: string;
      retry_after: string | null;
      /** Empty if the answer has no `X-Request-Id`; null if the request had none. */
      request_id: string | null;
      certificate: string | null;
      may_be_repeated?: boolean;
    };

export type EffectResult =
  | SendResult
  | { type: "done" | "in-use" }
  | { type: "loaded"; state: string | null }
  | { type: "token"; token: string }
  | { type: "stretched"; output: string }
  | { type: "failed"; detail: string; reason?: "damaged" | "full" };

export interface Step<Outcome> {
  start: Effect[];
  cancel: number[];
  warnings: string[];
  outcome: Outcome | null;
  error: Failure | null;
}

export interface RegisteredOutcome {
  type: "registered";
  registration_id: string;
  backup_key: string;
  confirmed: boolean;
  doubts: string[];
}

export interface StatusOutcome {
  state: "none" | "active" | "exhausted" | "locked";
  registration_id: string | null;
  guesses_remaining: number | null;
  limit: number;
  mine: boolean;
  restored: boolean;
  move: "due" | "unfinished" | "elsewhere" | null;
  moved_from: string | null;
  unfinished_registration: boolean;
  abandoned_is_active: boolean;
}

const PLAIN_ERRORS = {
  exhausted: errors.ExhaustedError,
  locked: errors.LockedError,
  "not-registered": errors.NotRegisteredError,
  superseded: errors.SupersededError,
  conflict: errors.ConflictError,
  unfinished: errors.UnfinishedError,
  denied: errors.DeniedError,
  "sign-in-required": errors.SignInRequiredError,
  "token-failed": errors.TokenError,
  refused: errors.RefusedError,
  "rollback-detected": errors.RollbackDetectedError,
  device: errors.DeviceError,
  "connection-file": errors.ConnectionFileError,
  "invalid-argument": errors.InvalidArgumentError,
  "damaged-file": errors.DamagedFileError,
  internal: errors.VaultError,
};

export type Failure = {
  message: string;
  charged?: errors.Charged;
  request_id?: string | null;
  node?: number | null;
} & (
  | { kind: keyof typeof PLAIN_ERRORS }
  | { kind: "wrong-password"; remaining: number; verified: boolean; counted: number }
  | { kind: "already-registered"; registration_id: string }
  | {
      kind: "unavailable";
      reason: errors.UnavailableReason;
      retry_after_ms: number | null;
      obstacle?: errors.Obstacle;
    }
  | { kind: "tampered"; other_account?: boolean }
  | { kind: "state"; reason: errors.StorageProblem }
  | { kind: "weak-password"; reason: errors.PasswordWeakness }
  | { kind: "mistyped-digits"; positions: number[] }
  | { kind: "passkey"; reason: errors.PasskeyProblem }
);

export function toError(failure: Failure, cause?: unknown): errors.VaultError {
  const { message, charged, node } = failure;
  const details = { charged, node, cause, requestId: failure.request_id };
  switch (failure.kind) {
    case "wrong-password": {
      const { remaining, verified, counted } = failure;
      return new errors.WrongPasswordError(message, remaining, verified, counted, details);
    }
    case "already-registered":
      return new errors.AlreadyRegisteredError(message, failure.registration_id, details);
    case "unavailable":
      return new errors.UnavailableError(message, failure.reason, failure.retry_after_ms, {
        ...details,
        obstacle: failure.obstacle,
      });
    case "tampered":
      return new errors.TamperedError(message, { ...details, otherAccount: failure.other_account });
    case "state":
      return new errors.StorageError(message, { ...details, reason: failure.reason });
    case "weak-password":
      return new errors.WeakPasswordError(message, failure.reason);
    case "mistyped-digits":
      return new errors.MistypedDigitsError(message, failure.positions);
    case "passkey":
      return new errors.PasskeyError(message, failure.reason);
    default:
      return new PLAIN_ERRORS[failure.kind](message, details);
  }
}

/** The core refuses a whole message if one of its texts has half a surrogate pair. */
export function isUnicode(text: string): boolean {
  return !/\p{Surrogate}/u.test(text);
}

export function toBase64Url(bytes: Uint8Array): string {
  const text = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

export function fromBase64Url(text: string): Uint8Array<ArrayBuffer> {
  const binary = atob(text.replaceAll("-", "+").replaceAll("_", "/"));
  return Uint8Array.from(binary, (character) => character.charCodeAt(0));
}
