/** Decides what the phone shows, and runs the actions of its buttons and forms. */

import * as backups from "./backups.js";
import * as phone from "./phone.js";
import { explain } from "./problems.js";
import { complain, find, show, showOnly, tell } from "./screen.js";
import { fromBase64 } from "./server.js";

/** Ends the count of the guesses, for which the user's next call would otherwise wait. */
let counting = new AbortController();

/**
 * Shows a screen with the present chat and backup. A phone without the backup's key must restore.
 *
 * @param {string} screen
 * @param {string} [notice]
 */
export async function go(screen, notice) {
  const { backup, hasKey } = await backups.look();
  const hasPassword = backup !== null && backup.protection !== "digits";
  const canAddPasskey = await backups.passkeysAvailable();
  const update = () => {
    const { guessesLeft, lastGuessIsOpen, passwordCheck } = phone.read();
    const locked = hasPassword && guessesLeft === 0;
    showOnly({
      on: hasKey,
      password: hasPassword,
      digits: backup !== null && backup.protection !== "password",
      passkey: Boolean(backup?.passkey),
      "can-add-passkey": canAddPasskey,
      "can-practise": passwordCheck !== null,
      "can-guess": hasPassword && (!locked || lastGuessIsOpen),
      locked,
    });
  };
  update();
  if (backup !== null) {
    const time = new Date(backup.savedAt).toLocaleTimeString([], { timeStyle: "short" });
    const facts = `${time} · ${fromBase64(backup.file).length} bytes`;
    find("#last-backup").textContent = `Last backup: ${facts}`;
    find("#found-backup").textContent = `Encrypted backup: ${facts}`;
  }
  find("#messages").replaceChildren(...phone.read().messages.map(bubble));
  const told = [notice, ...backups.takeWarnings()].filter(Boolean).join(" ");
  show(backup !== null && !hasKey ? "restore" : screen, told);
  find("#messages").lastElementChild?.scrollIntoView({ block: "nearest" });

  counting.abort();
  counting = new AbortController();
  // No screen waits for the vault. If it does not answer, the user's next call reports that.
  if (hasPassword) backups.countGuesses(counting.signal).then(update, () => {});
}

/** @param {string} text */
export function bubble(text) {
  return Object.assign(document.createElement("li"), { textContent: text, dir: "auto" });
}

/**
 * Runs an action, and shows its error at the field that caused it, or else at this control.
 *
 * @param {HTMLElement} control
 * @param {() => Promise<void>} action
 */
export async function run(control, action) {
  counting.abort();
  try {
    await action();
  } catch (error) {
    if (error instanceof DOMException && error.name === "AbortError") return tell("Cancelled.");
    const { text, field, isLocked } = explain(error);
    if (isLocked) return run(control, () => go("settings", text));
    complain(text, control.closest("form")?.querySelector(`[name="${field}"]`) ?? control);
  }
}

/**
 * @param {string} selector
 * @param {() => Promise<void>} action
 */
export function onClick(selector, action) {
  find(selector).onclick = () => run(find(selector), action);
}

/**
 * @param {string} selector
 * @param {(field: (name: string) => string) => Promise<void>} action
 */
export function onSubmit(selector, action) {
  const form = /** @type {HTMLFormElement} */ (find(selector));
  form.oninput = () => tell("");
  form.onsubmit = (event) => {
    event.preventDefault();
    // A second tap must not spend another guess on the password that was just refused.
    const uncorrected = form.querySelector("[aria-invalid]");
    if (uncorrected instanceof HTMLElement) return uncorrected.focus();
    const fields = new FormData(form);
    run(find("[type=submit]", form), () => action((name) => String(fields.get(name))));
  };
}
