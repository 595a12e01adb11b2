import { requireText } from "./arguments.js";
import { StorageError } from "./errors.js";
import type { StateStorage, Unlock } from "./storage.js";

const DATABASE = "quorumvault";
const STORE = "states";

// A `#private` field would fail behind a Proxy, as in Vue, and an app's subclass may use any name.
const NAME = Symbol("name");

/**
 * Keeps the state of one account in the IndexedDB database `quorumvault` of this origin. A Web Lock
 * lets the tabs and workers of the origin take turns.
 *
 * A browser may evict the database unless the app was granted `navigator.storage.persist()`. The
 * key is not lost then: the browser only looks like a new device.
 */
export class IndexedDbStorage implements StateStorage {
  private readonly [NAME]: string;

  /** @param name - Tells the accounts of this origin apart, such as the user's id. */
  constructor(name: string) {
    this[NAME] = requireText(name, "the name of an IndexedDbStorage");
  }

  /** {@inheritDoc StateStorage.tryLock} */
  tryLock(): Promise<Unlock | null> {
    return new Promise((resolve, reject) => {
      if (!navigator.locks) {
        throw new StorageError("this page has no Web Locks; serve it from HTTPS or localhost");
      }
      // The browser holds the lock until the promise of this callback has settled.
      const hold = (lock: Lock | null) =>
        new Promise<void>((release) => {
          if (lock === null) {
            release();
            resolve(null);
          } else {
            resolve(async () => {
              release();
              await released;
            });
          }
        });
      const released = navigator.locks
        .request(`${DATABASE}/${this[NAME]}`, { ifAvailable: true }, hold)
        .catch(reject);
    });
  }

  /** {@inheritDoc StateStorage.load} */
  async load(): Promise<string | null> {
    return (await transact("readonly", (store) => store.get(this[NAME]))) ?? null;
  }

  /** {@inheritDoc StateStorage.save} */
  async save(state: string): Promise<void> {
    await transact("readwrite", (store) => store.put(state, this[NAME]));
  }

  /** {@inheritDoc StateStorage.removeState} */
  async removeState(): Promise<void> {
    await transact("readwrite", (store) => store.delete(this[NAME]));
  }
}

/** Runs one request. No connection stays open, so that nothing blocks a deletion of the database. */
async function transact<T>(
  mode: IDBTransactionMode,
  start: (store: IDBObjectStore) => IDBRequest<T>,
): Promise<T> {
  const database = await openDatabase();
  try {
    if (!database.objectStoreNames.contains(STORE)) {
      throw new StorageError(`other code has created the database ${DATABASE}; delete it`);
    }
    return await new Promise((resolve, reject) => {
      // With the default durability, Chromium completes a transaction before it is on the disk.
      const transaction = database.transaction(STORE, mode, { durability: "strict" });
      const request = start(transaction.objectStore(STORE));
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = () => reject(transaction.error);
    });
  } finally {
    database.close();
  }
}

function openDatabase(): Promise<IDBDatabase> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(DATABASE, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}
