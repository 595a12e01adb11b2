/**
 * The client of a Quorumvault for browsers. Begin with `Vault.open`.
 *
 * @packageDocumentation
 */

import { download } from "./download.js";
import { IndexedDbStorage } from "./indexed-db-storage.js";
import { usePlatform } from "./platform.js";

export * from "./api.js";
export * from "./passkey.js";
export { IndexedDbStorage };

/** Far more than the module has, even in a build for debugging. */
const MAX_MODULE_BYTES = 64 << 20;

// Bundlers find the two files by exactly these forms of `new URL` and `new Worker`.
usePlatform({
  workerFile: "quorumvault-worker.js",

  async compile() {
    const file = await download(new URL("./quorumvault.wasm", import.meta.url), MAX_MODULE_BYTES);
    // compileStreaming would refuse a server that does not know the media type.
    return WebAssembly.compile(file);
  },

  startWorker(onReply, onError) {
    const worker = new Worker(new URL("./quorumvault-worker.js", import.meta.url), {
      type: "module",
    });
    worker.onmessage = (event) => onReply(event.data);
    worker.onerror = onError;
    worker.onmessageerror = onError;
    return worker;
  },

  async readText(location, relative, maxBytes) {
    const first = new Request(location).url;
    const file = await download(relative === null ? first : new URL(relative, first), maxBytes);
    return new TextDecoder().decode(file);
  },

  async defaultStorage(account) {
    return new IndexedDbStorage(account);
  },
});
