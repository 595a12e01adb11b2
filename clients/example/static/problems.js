/** What to tell the user about an error, and at which field. */

import * as sdk from "../../typescript/dist/browser.js";

/**
 * @typedef {object} Problem
 * @property {string} text
 * @property {string} [field] The name of the field that the user must correct.
 * @property {boolean} [isLocked] Whether no guess is left.
 */

const WEAKNESSES = {
  "too-short": "This password is too short. Choose a longer one.",
  repeated: "This password only repeats one character. Choose another one.",
  common: "This password is too common. Choose another one.",
};

/** A mistake that the app itself has found in a field. */
export class FieldError extends Error {
  /**
   * @param {string} field
   * @param {string} text
   */
  constructor(field, text) {
    super(text);
    this.field = field;
  }
}

/**
 * Whether the call has stopped because it might destroy another phone's key.
 *
 * @param {unknown} error
 */
export function isAnotherKey(error) {
  return error instanceof sdk.ConflictError; // `AlreadyRegisteredError` is one too.
}

/**
 * @param {unknown} error
 * @returns {Problem}
 */
export function explain(error) {
  if (error instanceof FieldError) return { text: error.message, field: error.field };
  if (error instanceof sdk.WeakPasswordError) {
    return { text: WEAKNESSES[error.reason], field: "new-password" };
  }
  if (error instanceof sdk.WrongPasswordError) return wrongPassword(error);
  if (error instanceof sdk.MistypedDigitsError) return { text: sentence(error), field: "digits" };
  if (error instanceof sdk.ExhaustedError || error instanceof sdk.LockedError) {
    return { text: "All guesses are used.", isLocked: true };
  }
  if (error instanceof sdk.NotRegisteredError) {
    return { text: "The vault keeps no key for you, so no password can open this backup." };
  }
  if (error instanceof sdk.SignInRequiredError) {
    return { text: "Sign in again, and then repeat this step." };
  }
  if (error instanceof sdk.UnavailableError) {
    const cost = error.charged === "no" ? "" : " The same password then costs no further guess.";
    // The time also runs out if the app's own server or the worker hangs.
    if (error.reason === "timeout") return { text: `That took too long. Try again.${cost}` };
    return { text: `Too few data centers answer. Try again when three are running.${cost}` };
  }
  if (error instanceof sdk.TokenError) return explain(error.cause);
  return { text: sentence(error) };
}

/**
 * @param {sdk.WrongPasswordError} error
 * @returns {Problem}
 */
function wrongPassword({ guessesRemaining: left, verified }) {
  const wrong = verified ? "Wrong password." : "The password is probably wrong.";
  if (left === 0) return { text: `${wrong} That was the last guess.`, isLocked: true };
  const text = `${wrong} ${left} ${left === 1 ? "guess is" : "guesses are"} left.`;
  // A password that may be right can be sent again without a correction.
  return verified ? { text, field: "password" } : { text };
}

/** @param {unknown} error */
function sentence(error) {
  const message = error instanceof Error ? error.message : String(error);
  return message.charAt(0).toUpperCase() + message.slice(1);
}
