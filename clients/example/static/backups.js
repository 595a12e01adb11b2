/** Encrypted backups of the chat. All calls of the SDK are in this file, one for each screen. */

import * as sdk from "../../typescript/dist/browser.js";
import * as phone from "./phone.js";
import { fromBase64, request, toBase64 } from "./server.js";

/** @import { StoredBackup } from "./server.js" */

/**
 * @typedef {object} Change
 * @property {AbortSignal} signal
 * @property {boolean} anyKey Whether the user has agreed to destroy another phone's key.
 */

const ACCOUNT = "alice";
const FILE = { associatedData: "chat backup 1" };

/** @type {string[]} */
const warnings = [];

/** The SDK's warnings since the last call, for example that a deletion is not confirmed. */
export function takeWarnings() {
  return warnings.splice(0);
}

/**
 * The vault, with tokens that allow no more than this purpose needs.
 *
 * @param {"restore" | "manage"} purpose
 */
function openVault(purpose) {
  return sdk.Vault.open({
    connection: "/connection.json",
    account: ACCOUNT,
    token: async () => (await request("POST", "/api/token", { purpose })).token,
    onWarning: (message) => warnings.push(message),
  });
}

/**
 * The backup on the server, if there is one, and whether this phone has its key.
 *
 * @returns {Promise<{backup: StoredBackup | null, hasKey: boolean}>}
 */
export async function look() {
  const backup = await request("GET", "/api/backup");
  const { backupKey } = phone.read();
  const hasKey = backupKey !== null && backup?.keyId === (await sdk.keyId(fromBase64(backupKey)));
  return { backup, hasKey };
}

/**
 * Asks the vault how many guesses are left, which costs none.
 *
 * @param {AbortSignal} signal
 */
export async function countGuesses(signal) {
  const status = await (await openVault("restore")).status({ signal });
  phone.write({ guessesLeft: status.guessesRemaining });
  if (status.state === "locked") phone.write({ lastGuessIsOpen: false });
  // Another phone may have changed the password. Nobody should practise the old one.
  if (status.registrationId !== phone.read().registrationId) phone.write({ passwordCheck: null });
  return status.guessesRemaining;
}

// Turn backups on

/**
 * Has the vault keep a new key under the password, and makes the first backup.
 *
 * @param {string} password
 * @param {Change} change
 */
export async function turnOnWithPassword(password, change) {
  const registered = await register(password, undefined, change);
  await upload(registered.backupKey, { protection: "password", passkey: null });
  await remember(password, registered);
}

/** The 64 digits of the backup's key, or of a new key if backups are off. */
export async function digitsToSave() {
  const { hasKey } = await look();
  return sdk.formatDigits(hasKey ? (await ownBackup()).key : await sdk.generateBackupKey());
}

/**
 * Makes the first backup under the key that the user has saved. The vault takes no part.
 *
 * @param {string} shown The result of `digitsToSave`.
 * @param {string} typed
 */
export async function turnOnWithDigits(shown, typed) {
  const key = await sdk.parseDigits(shown);
  await sdk.confirmDigits(typed, key);
  await upload(key, { protection: "digits", passkey: null });
}

// Restore

/**
 * Gets the key in one of three ways, and replaces the chat with that of the backup.
 *
 * @param {{password: string} | {digits: string} | "passkey"} way
 * @param {AbortSignal} signal
 */
export async function restore(way, signal) {
  const { backup } = await look();
  if (backup === null) throw new Error("Another phone has deleted the backup. Reload this page.");
  let key;
  if (way === "passkey") {
    key = await sdk.recoverWithPasskey(fromBase64(backup.passkey ?? ""), { signal });
  } else if ("digits" in way) {
    key = await sdk.parseDigits(way.digits, { keyIds: [backup.keyId] });
  } else {
    const vault = await openVault("restore");
    const recovered = await guess(() => vault.recover(way.password, { signal }));
    await remember(way.password, recovered);
    key = recovered.backupKey;
  }
  const file = new Blob([fromBase64(backup.file)]).stream();
  const text = await readAll(file.pipeThrough(new sdk.DecryptionStream(key, FILE)));
  signal.throwIfAborted();
  phone.write({ messages: JSON.parse(new TextDecoder().decode(text)), backupKey: toBase64(key) });
}

// Change the password

/**
 * @param {string} password
 * @param {string} newPassword
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} False if an interrupted change was finished instead of this one.
 */
export async function changePassword(password, newPassword, signal) {
  const vault = await openVault("manage");
  // If that change has reached the vault, the old password would only cost a guess.
  const resumed = await vault.resumeRegistration({ signal });
  if (resumed !== null) {
    phone.write({ registrationId: resumed.registrationId, passwordCheck: null });
    return false;
  }
  const changed = await guess(() => vault.changePassword(password, newPassword, { signal }));
  await remember(newPassword, changed);
  return true;
}

// Reset a forgotten password, or switch from the digits to a password

/**
 * Has the vault keep this phone's key under a new password. The backup stays readable.
 *
 * @param {string} password
 * @param {Change} change
 */
export async function setPassword(password, change) {
  const { key } = await ownBackup();
  await remember(password, await register(password, key, change));
  await amend({ protection: "password" });
}

// Switch from the password to the digits

/**
 * @param {string} typed
 * @param {Change} change
 */
export async function switchToDigits(typed, change) {
  await sdk.confirmDigits(typed, (await ownBackup()).key);
  // If the deletion is interrupted, nobody knows whether the password still works.
  await amend({ protection: "both" });
  await deleteKey({ final: true }, change);
  await amend({ protection: "digits" });
}

// Practise the password

/**
 * Whether this is the password. The vault takes no part, so a mistake costs no guess.
 *
 * @param {string} password
 * @param {AbortSignal} signal
 */
export async function practise(password, signal) {
  const { key } = await ownBackup();
  return sdk.checkPassword(password, key, fromBase64(phone.read().passwordCheck ?? ""), { signal });
}

// Turn backups off

/**
 * Deletes the backup, and its key in the vault.
 *
 * @param {Change} change
 */
export async function turnOff(change) {
  const { backup } = await look();
  if (backup !== null && backup.protection !== "digits") await deleteKey({ final: false }, change);
  await request("DELETE", "/api/backup");
  phone.write({ backupKey: null });
}

// While backups are on

/** Replaces the backup with the present chat. It needs neither the password nor the vault. */
export async function backUp() {
  const { backup, key } = await ownBackup();
  await upload(key, backup);
}

/**
 * Stores the key beside the backup, wrapped under a new passkey.
 *
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} Whether the passkey outlives this phone.
 */
export async function addPasskey(signal) {
  const { backup, key } = await ownBackup();
  // The user has typed the digits back when they became the way to restore.
  const beside =
    backup.protection === "password"
      ? { vault: await openVault("restore") }
      : { digits: await sdk.formatDigits(key) };
  const names = { appName: "Quorumvault example", label: `Chat backup of ${ACCOUNT}` };
  const { blob, durability } = await sdk.createPasskey(key, { beside, ...names, signal });
  await amend({ passkey: toBase64(blob) });
  return durability === "synced";
}

export const { passkeysAvailable } = sdk;

// The steps that several screens share

/**
 * Throws `ConflictError` if the vault may have another phone's key, unless `anyKey` is set.
 *
 * @param {string} password
 * @param {Uint8Array | undefined} backupKey Without one, the SDK makes a new key.
 * @param {Change} change
 */
async function register(password, backupKey, { signal, anyKey }) {
  const vault = await openVault("manage");
  // The user has just chosen a password, so that of an interrupted registration is outdated.
  await vault.abandonRegistration({ signal });
  return vault.register(password, { backupKey, signal, ...(anyKey && { replace: "any" }) });
}

/**
 * Throws `ConflictError` if the vault may have another phone's key, unless `anyKey` is set.
 *
 * @param {{final: boolean}} options
 * @param {Change} change
 */
async function deleteKey({ final }, { signal, anyKey }) {
  const vault = await openVault("manage");
  const { registrationId } = phone.read();
  await vault.abandonRegistration({ signal });
  if (anyKey) await vault.delete({ final, signal });
  else if (registrationId !== null) await vault.delete({ only: registrationId, final, signal });
  else throw new sdk.ConflictError("this phone has its key from a passkey or from the digits");
  phone.write({ registrationId: null, passwordCheck: null, guessesLeft: null });
}

/**
 * Makes a call that costs a guess, and notes what it reveals about the guesses.
 *
 * @template Result
 * @param {() => Promise<Result>} call
 */
async function guess(call) {
  if (phone.read().guessesLeft === 1) phone.write({ lastGuessIsOpen: true });
  try {
    return await call();
  } catch (error) {
    if (error instanceof sdk.WrongPasswordError) {
      phone.write({ guessesLeft: error.guessesRemaining });
      if (error.verified) phone.write({ lastGuessIsOpen: false });
    }
    throw error;
  }
}

/**
 * Keeps what the other screens need, once the vault has accepted a password.
 *
 * @param {string} password
 * @param {{backupKey: Uint8Array, registrationId: string}} result
 */
async function remember(password, { backupKey, registrationId }) {
  phone.write({ registrationId, passwordCheck: null, guessesLeft: null, lastGuessIsOpen: false });
  phone.write({ passwordCheck: toBase64(await sdk.createPasswordCheck(password, backupKey)) });
}

async function ownBackup() {
  const { backup, hasKey } = await look();
  if (backup === null || !hasKey) {
    throw new Error("Another phone has replaced or deleted the backup. Reload this page.");
  }
  return { backup, key: fromBase64(phone.read().backupKey ?? "") };
}

/** @param {Partial<StoredBackup>} changes */
async function amend(changes) {
  await request("PUT", "/api/backup", { ...(await ownBackup()).backup, ...changes });
}

/**
 * @param {Uint8Array} key
 * @param {Pick<StoredBackup, "protection" | "passkey">} ways
 */
async function upload(key, { protection, passkey }) {
  phone.write({ backupKey: toBase64(key) });
  const chat = new Blob([JSON.stringify(phone.read().messages)]).stream();
  const file = toBase64(await readAll(chat.pipeThrough(new sdk.EncryptionStream(key, FILE))));
  const keyId = await sdk.keyId(key);
  await request("PUT", "/api/backup", { file, keyId, protection, passkey, savedAt: Date.now() });
}

/**
 * `new Response(stream)` would be shorter, but browsers replace the stream's error with their own.
 *
 * @param {ReadableStream<Uint8Array<ArrayBuffer>>} stream
 */
async function readAll(stream) {
  /** @type {BlobPart[]} */
  const chunks = [];
  await stream.pipeTo(new WritableStream({ write: (chunk) => void chunks.push(chunk) }));
  return new Uint8Array(await new Blob(chunks).arrayBuffer());
}
