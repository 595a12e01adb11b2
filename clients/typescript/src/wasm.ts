/** One instance of the Rust core (clients/ffi/README.md). Workers load this file and no other. */

import type { Failure } from "./messages.js";

export interface Request {
  op: string;
  [field: string]: unknown;
}

export interface Reply<T = unknown> {
  ok: T;
  error?: Failure;
  data: Uint8Array<ArrayBuffer>;
}

/** What a worker is asked to do. */
export interface Job {
  module: WebAssembly.Module;
  request: Request;
}

interface Exports {
  memory: WebAssembly.Memory;
  quorumvault_alloc(length: number): number;
  quorumvault_free(address: number, length: number): void;
  quorumvault_invoke(json: number, jsonLength: number, data: number, dataLength: number): number;
  quorumvault_reply_free(reply: number): void;
}

export class Instance {
  /** A trap may leave the memory in any condition, so the instance is not used afterwards. */
  hasTrapped = false;
  readonly #exports: Exports;

  private constructor(
    readonly module: WebAssembly.Module,
    instance: WebAssembly.Instance,
  ) {
    this.#exports = instance.exports as unknown as Exports;
  }

  static async create(module: WebAssembly.Module): Promise<Instance> {
    const random = (address: number, length: number) => {
      crypto.getRandomValues(instance.#view(address, length));
    };
    const instance = new Instance(
      module,
      await WebAssembly.instantiate(module, { quorumvault: { random } }),
    );
    return instance;
  }

  invoke<T>(request: Request, data: Uint8Array = new Uint8Array()): Reply<T> {
    const json = new TextEncoder().encode(JSON.stringify(request));
    try {
      if (!this.hasTrapped) return this.#invoke(json, data);
    } catch (error) {
      if (!(error instanceof WebAssembly.RuntimeError)) throw error;
      this.hasTrapped = true;
    } finally {
      json.fill(0);
    }
    const message = "the client's core has crashed or has no memory; try again";
    const error = { kind: "internal", message, charged: "unknown" } as const;
    return { ok: null as T, error, data: new Uint8Array() };
  }

  #invoke<T>(json: Uint8Array, data: Uint8Array): Reply<T> {
    const core = this.#exports;
    const jsonAt = this.#copyIn(json);
    const dataAt = this.#copyIn(data);
    const replyAt = core.quorumvault_invoke(jsonAt, json.length, dataAt, data.length) >>> 0;
    core.quorumvault_free(jsonAt, json.length);
    core.quorumvault_free(dataAt, data.length);

    const fields = new DataView(core.memory.buffer, replyAt);
    const part = (at: number) =>
      this.#view(fields.getUint32(at, true), fields.getUint32(at + 4, true));
    const reply = { ...JSON.parse(new TextDecoder().decode(part(0))), data: part(8).slice() };
    core.quorumvault_reply_free(replyAt);
    return reply;
  }

  #copyIn(bytes: Uint8Array): number {
    const address = this.#exports.quorumvault_alloc(bytes.length);
    this.#view(address, bytes.length).set(bytes);
    return address;
  }

  /** A view is valid only until the next call into the module, which may grow the memory. */
  #view(address: number, length: number): Uint8Array<ArrayBuffer> {
    return new Uint8Array(this.#exports.memory.buffer, address >>> 0, length);
  }
}

/**
 * A worker keeps its instance, whose memory never shrinks. So the 64 MiB that the core claims before
 * it sends an attempt are the ones that Argon2id uses afterwards.
 */
let ofWorker: Promise<Instance> | undefined;

export async function performJob({ module, request }: Job): Promise<Reply> {
  ofWorker ??= Instance.create(module);
  return (await ofWorker).invoke(request);
}
