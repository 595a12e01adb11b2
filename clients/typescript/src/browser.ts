/**
 * The client of a Quorumvault for browsers. Begin with `Vault.open`.
 *
 * @packageDocumentation
 */

import { download } from "./download.js";
import { IndexedDbStorage } from "./indexed-db-storage.js";
import { fetchFromPage, omitsRequestId } from "./page-fetch.js";
import { fetchAdvice, pageFiles } from "./page-files.js";
import { usePlatform } from "./platform.js";

export * from "./api.js";
export { type FileLocations, setFileLocations, type TrustedScriptUrl } from "./page-files.js";
export * from "./passkey.js";
export { IndexedDbStorage };

usePlatform({
  workerFile: "quorumvault-worker.js",
  ...pageFiles,
  maxWorkers: () => globalThis.navigator?.hardwareConcurrency ?? 1,
  fetch: fetchFromPage,
  omitsRequestId,

  async readText(location, relative, maxBytes) {
    const first = new Request(location).url;
    const url = relative === null ? first : new URL(relative, first).href;
    try {
      return new TextDecoder().decode(await download(url, maxBytes));
    } catch (cause) {
      if (!(cause instanceof TypeError)) throw cause;
      throw new TypeError(`${cause.message}; ${fetchAdvice(url)}`, { cause });
    }
  },

  async defaultStorage(account) {
    return new IndexedDbStorage(account);
  },
});
