/** Encrypted backups of the chat. All calls of the SDK are in this file. */

import * as sdk from "../../typescript/dist/browser.js";
import * as phone from "./phone.js";
import { fromBase64, request, toBase64 } from "./server.js";

/** @import { StoredBackup } from "./server.js" */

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
 * Has the vault keep a new key under the password, and makes the first backup.
 *
 * @param {string} password
 * @param {{signal: AbortSignal, replace: "nothing" | "any"}} options `any` needs consent.
 */
export async function turnOnWithPassword(password, options) {
  const vault = await openVault("manage");
  // No backup depends on the key of an interrupted registration, so it need not be resumed.
  await vault.abandonRegistration(options);
  const { backupKey } = await vault.register(password, options).catch((error) => {
    // The form has checked the length. The SDK's message is for developers.
    if (!(error instanceof sdk.InvalidArgumentError)) throw error;
    throw new Error("This password is too easy to guess. Choose another one.");
  });
  await upload(backupKey, { protection: "password", passkey: null });
}

/** The 64 digits of a new key. */
export async function newDigits() {
  return sdk.formatDigits(await sdk.generateBackupKey());
}

/**
 * Makes the first backup under the key that the user has saved. The vault takes no part.
 *
 * @param {string} digits
 */
export async function turnOnWithDigits(digits) {
  await upload(await sdk.parseDigits(digits), { protection: "digits", passkey: null });
}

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
  // A real app has the user type the digits back. Those made from the key prove nothing.
  const beside =
    backup.protection === "password"
      ? { vault: await openVault("restore") }
      : { digits: await sdk.formatDigits(key) };
  const names = { appName: "Quorumvault example", label: `Chat backup of ${ACCOUNT}` };
  const { blob, durability } = await sdk.createPasskey(key, { beside, ...names, signal });
  await request("PUT", "/api/backup", { ...backup, passkey: toBase64(blob) });
  return durability === "synced";
}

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
    key = (await vault.recover(way.password, { signal })).backupKey;
  }
  const file = new Blob([fromBase64(backup.file)]).stream();
  const text = await readAll(file.pipeThrough(new sdk.DecryptionStream(key, FILE)));
  signal.throwIfAborted();
  phone.write({ messages: JSON.parse(new TextDecoder().decode(text)), backupKey: toBase64(key) });
}

/**
 * Deletes the backup, and its key in the vault.
 *
 * @param {AbortSignal} signal
 */
export async function turnOff(signal) {
  const { backup } = await look();
  if (backup?.protection === "password") await (await openVault("manage")).delete({ signal });
  await request("DELETE", "/api/backup");
  phone.write({ backupKey: null });
}

/**
 * What to tell the user about an error.
 *
 * @param {unknown} error
 * @returns {string}
 */
export function explain(error) {
  if (error instanceof sdk.WrongPasswordError) {
    const left = error.guessesRemaining;
    if (left === 0) return "Wrong password. That was the last guess: the vault destroys the key.";
    return `Wrong password. ${left} ${left === 1 ? "guess is" : "guesses are"} left.`;
  }
  if (error instanceof sdk.ExhaustedError || error instanceof sdk.LockedError) {
    return "All guesses are used. No password can open this backup any more.";
  }
  if (error instanceof sdk.SignInRequiredError) return "Sign in again, and then repeat this step.";
  if (error instanceof sdk.UnavailableError) {
    const cost = error.charged === "no" ? "" : " The same password then costs no further guess.";
    // The time also runs out if the app's own server or the worker hangs.
    if (error.reason === "timeout") return `That took too long. Try again.${cost}`;
    return `Too few data centers answer. Try again when three are running.${cost}`;
  }
  if (error instanceof sdk.TokenError) return explain(error.cause);
  const message = error instanceof Error ? error.message : String(error);
  return message.charAt(0).toUpperCase() + message.slice(1);
}

async function ownBackup() {
  const { backup, hasKey } = await look();
  if (backup === null || !hasKey) {
    throw new Error("Another phone has replaced or deleted the backup. Reload this page.");
  }
  return { backup, key: fromBase64(phone.read().backupKey ?? "") };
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

export const { AlreadyRegisteredError, passkeysAvailable } = sdk;
