/** An active registration. */
export interface Registration {
  /** Names the registration. A new password or key gets a new id. */
  registrationId: string;
  /** Whether three data centers keep exactly what was sent, and four or more took part. */
  confirmed: boolean;
  /** Why it is not confirmed, one sentence each. A later `recover` can confirm it. */
  doubts: string[];
}

/** An active registration and its key. */
export interface Registered extends Registration {
  /** The key that the vault keeps now. The printed form and the JSON of the result omit it. */
  backupKey: Uint8Array<ArrayBuffer>;
}

/** The result of the right password. */
export interface Recovered {
  /** The key that was registered. The printed form and the JSON of the result omit it. */
  backupKey: Uint8Array<ArrayBuffer>;
  /** The registration that keeps it. */
  registrationId: string;
}

/** What the vault keeps for the account. */
export interface Status {
  /** `exhausted`: all guesses are used, and the grace time runs. `locked`: the key is destroyed. */
  state: "none" | "active" | "exhausted" | "locked";
  /** The active registration, if there is one. */
  registrationId: string | null;
  /** 0 when exhausted or locked; null when there is nothing to guess. */
  guessesRemaining: number | null;
  /** The guesses that the right password gives back. */
  limit: number;
  /** Whether the active registration is the last one that was made with this device's state. */
  mine: boolean;
  /** Whether the vault was restored from a backup since this device last registered. */
  restored: boolean;
  /**
   * Only with a previous vault. `due`: the key is still there, and the other fields describe that
   * record. `unfinished`: a copy may be left there. `elsewhere`: another device has moved the key.
   * In each case `recover` does what is left.
   */
  move: "due" | "unfinished" | "elsewhere" | null;
  /** The previous vault's registration, if this device has made the active one from it. */
  movedFrom: string | null;
  /** Whether an interrupted registration waits for `resumeRegistration` or `abandonRegistration`. */
  unfinishedRegistration: boolean;
  /**
   * Whether the registration that this device abandoned last has taken effect all the same. Its
   * password and key are then the valid ones. Only an app's own fakes leave this field out.
   */
  abandonedIsActive?: boolean;
}
