/** Calls the app's own back end. */

/**
 * A backup as the back end stores it; `file` and `passkey` are base64.
 *
 * @typedef {object} StoredBackup
 * @property {string} file
 * @property {string} keyId
 * @property {"password" | "digits" | "both"} protection
 * @property {string | null} passkey
 * @property {number} savedAt
 */

/**
 * Sends JSON and returns the JSON of the answer.
 *
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 */
export async function request(method, path, body) {
  const headers = { "Content-Type": "application/json" };
  const answer = await fetch(path, { method, headers, body: JSON.stringify(body) }).catch(() => {
    throw new Error("The example's server does not answer. Start it again, and reload this page.");
  });
  if (!answer.ok) throw new Error(`The server has refused: ${await answer.text()}`);
  return answer.json();
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** @param {string} text */
export function fromBase64(text) {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}
