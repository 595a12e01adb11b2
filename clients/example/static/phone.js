/**
 * What this phone stores: the chat and the backup key. A real app keeps the key in the Keychain or
 * the Keystore. The SDK keeps its own state in IndexedDB.
 */

const FIRST_MESSAGES = [
  "Bike lock: 4 7 1 9",
  "The spare key is under the blue flower pot",
  "To do: turn on backups, lose this phone, and get these notes back",
];

/**
 * @typedef {object} Phone
 * @property {string} clusterId Each start of the example makes a new vault, and so a new story.
 * @property {string[]} messages
 * @property {string | null} backupKey In base64.
 * @property {string | null} registrationId Of the last password that the vault accepted here.
 * @property {string | null} passwordCheck For practising that password, in base64.
 * @property {number | null} guessesLeft As last heard from the vault.
 * @property {boolean} lastGuessIsOpen Whether the last guess was interrupted, and can be finished.
 */

/** @param {string} clusterId */
export async function switchOn(clusterId) {
  if (read()?.clusterId !== clusterId) await replace(clusterId, FIRST_MESSAGES);
}

/** @returns {Phone} */
export function read() {
  return JSON.parse(localStorage.getItem("phone") ?? "null");
}

/** @param {Partial<Phone>} changes */
export function write(changes) {
  localStorage.setItem("phone", JSON.stringify({ ...read(), ...changes }));
}

/** Forgets everything, as if the user had bought a new phone. */
export function lose() {
  return replace(read().clusterId, []);
}

/**
 * @param {string} clusterId
 * @param {string[]} messages
 */
async function replace(clusterId, messages) {
  await new Promise((resolve, reject) => {
    const deletion = indexedDB.deleteDatabase("quorumvault");
    deletion.onsuccess = resolve;
    deletion.onerror = () => reject(deletion.error);
  });
  write({ clusterId, messages, backupKey: null, registrationId: null, passwordCheck: null });
  write({ guessesLeft: null, lastGuessIsOpen: false });
}
