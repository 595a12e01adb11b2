/** One call's use of a storage. The lock outlasts every write, so that none replaces a newer state. */

import { StorageError } from "./errors.js";
import { type EffectResult, isUnicode, MAX_STATE_BYTES, type StorageEffect } from "./messages.js";
import type { StateStorage, Unlock } from "./storage.js";
import { within } from "./waiting.js";

/** The app should find the lock free when it gets its result, but it needs the result more. */
const UNLOCK_WAIT_MS = 1_000;

/** The codes of Node and the name in browsers. */
const NO_SPACE = ["ENOSPC", "EDQUOT", "QuotaExceededError"];

export class StorageSession {
  #unlock: Unlock | null = null;
  /** The core starts one operation at a time, and none after one that it has given up. */
  #running: Promise<unknown> | null = null;

  constructor(
    private readonly storage: StateStorage,
    private readonly warn: (message: string) => void,
  ) {}

  async perform(effect: StorageEffect, givenUp: AbortSignal): Promise<EffectResult> {
    const running = this.#perform(effect, givenUp);
    this.#running = running;
    try {
      return await running;
    } finally {
      this.#running = null;
    }
  }

  /** Releases the lock. If an operation still hangs, that happens whenever the operation ends. */
  async close(): Promise<void> {
    if (this.#running) {
      void Promise.allSettled([this.#running]).then(() => this.#release());
    } else {
      const warn = () => this.warn("the lock of the state was not released in time");
      await within(UNLOCK_WAIT_MS, this.#release(), warn);
    }
  }

  async #perform(effect: StorageEffect, givenUp: AbortSignal): Promise<EffectResult> {
    this.#unlock ||= await this.storage.tryLock();
    if (!this.#unlock) return { type: "in-use" };
    // If the lock comes after the end of this call, another call may have saved a state meanwhile.
    givenUp.throwIfAborted();
    if (effect.type === "load") {
      return { type: "loaded", state: checkedState(await this.storage.load()) };
    }
    if (effect.type === "remove" && this.storage.removeState) await this.storage.removeState();
    else await this.storage.save(effect.state);
    return { type: "done" };
  }

  async #release(): Promise<void> {
    const unlock = this.#unlock;
    try {
      if (unlock) await unlock();
    } catch {
      this.warn("the lock of the state could not be released");
    }
  }
}

/** What an exception of a storage says about the state. Without a reason, it is inaccessible. */
export function reasonOf(error: unknown): "damaged" | "full" | undefined {
  if (error instanceof StorageError) {
    return error.reason === "damaged" || error.reason === "full" ? error.reason : undefined;
  }
  const { code, name } = Object(error);
  return NO_SPACE.includes(code) || NO_SPACE.includes(name) ? "full" : undefined;
}

function checkedState(value: unknown): string | null {
  if (value === null || value === undefined) return null;
  if (typeof value === "string" && value.length <= MAX_STATE_BYTES && isUnicode(value))
    return value;
  const message = `the stored value is not a text of at most ${MAX_STATE_BYTES} bytes`;
  throw new StorageError(message, { reason: "damaged" });
}
