import type { StateStorage } from "./storage.js";

/** What a token function is told. */
export interface TokenRequest {
  /** The vault that will get the token. With ranges of accounts, it depends on the account. */
  clusterId: string;
  /** True if a node has refused the first token of this call: do not answer from a cache. */
  renew: boolean;
  /** Fires when the token is no longer needed. */
  signal: AbortSignal;
}

/**
 * The bearer token that your server has signed for the account, or a function that fetches it. The
 * function is asked once for each call, and once more if a node refuses the token.
 */
export type Token = string | ((request: TokenRequest) => string | Promise<string>);

/** Options of `Vault.open`. */
export interface VaultOptions {
  /**
   * The connection file: its path in Node, its URL in a browser, or its parsed content. Files that
   * it names are read relative to it.
   */
  connection: string | URL | object;
  /**
   * The account's name in the tokens, normally their `sub`. It names the default storage, and
   * chooses among ranges of accounts. A token without this name cannot delete or replace a key.
   */
  account: string;
  /** The account's token. */
  token: Token;
  /** The account's token for the previous vault, if the connection file names one. */
  previousToken?: Token;
  /**
   * Where this device keeps the account's state. The default is an `IndexedDbStorage` in a browser,
   * and in Node a `FileStorage` under `$XDG_STATE_HOME/quorumvault/accounts`.
   */
  storage?: StateStorage;
  /** The time for one call, with its retries and its wait for earlier calls. Default: 30,000. */
  timeoutMs?: number;
  /**
   * Trust the platform's authorities in place of the vault's own, for nodes that have public
   * certificates. A browser always does so.
   */
  publicCertificates?: boolean;
  /** Gets sentences for the app's log, which have no secrets. The default is `console.warn`. */
  onWarning?: (message: string) => void;
}

/** Options of every call. */
export interface CallOptions {
  /**
   * Ends the call, which then throws the signal's reason. That is as safe as a kill: the next call
   * continues the guess, and an interrupted registration waits for `resumeRegistration`. If the
   * storage is busy, the call first waits for it for up to 5 s.
   */
  signal?: AbortSignal;
  /** The time for this call, in place of the vault's `timeoutMs`. */
  timeoutMs?: number;
}

/** Options of `Vault.changePassword`. */
export interface NewPasswordOptions extends CallOptions {
  /** Accept a weak password, for example to store a key again under the password that it had. */
  allowWeakPassword?: boolean;
}

/** Options of `Vault.register`. */
export interface RegisterOptions extends NewPasswordOptions {
  /** The key to keep, of 1 to 995 bytes. The default is 32 random bytes, as files and digits need. */
  backupKey?: Uint8Array;
  /**
   * Which active key may be replaced. The default, `same`, destroys no key: it allows only a new
   * password for the `backupKey` that this device has registered or recovered. `nothing` refuses
   * even that. `own` also destroys a key that this device has registered, and `any` destroys any
   * key. The backups under that key become unreadable, so ask the user first.
   */
  replace?: "same" | "nothing" | "own" | "any";
}

/** Options of `Vault.removeState`. */
export interface RemoveStateOptions extends CallOptions {
  /** Remove the state whatever it holds. If it holds a right last guess, the key is lost. */
  force?: boolean;
}

/** Options of `Vault.delete`. */
export interface DeleteOptions extends CallOptions {
  /**
   * Delete the key only if it has this `registrationId`. `undefined` is refused. A final deletion
   * also succeeds if the account has no key.
   */
  only?: string;
  /**
   * Erase the key at once, and also a key that was deleted earlier, so that nobody can bring it
   * back. Use this if the password or the key has leaked.
   */
  final?: boolean;
}
