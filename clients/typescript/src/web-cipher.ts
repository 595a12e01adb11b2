/**
 * Encrypts or decrypts a file with WebCrypto, which uses the processor's instructions for AES.
 *
 * The core keeps the rules of the format (clients/ffi/README.md, Files with the host's cipher). This
 * file only collects segments, calls the cipher, and releases the results in order.
 */

import { checked } from "./core.js";
import { DeviceError } from "./errors.js";
import { type Failure, toError } from "./messages.js";
import type { Instance, Reply } from "./wasm.js";

const FILE_KEY_BYTES = 32;

export type Bytes = Uint8Array<ArrayBuffer>;
export type Direction = "encrypt" | "decrypt";

/** The core's framing of a file, and the bytes of input that it wants next. */
export interface Framing {
  handle: number;
  room: number;
}

/** The buffer of a finished file. A new one for each small file keeps the garbage collector busy. */
let spare: Bytes | undefined;

export class WebCipher {
  readonly #handle: number;
  #room: number;
  /** Absent until the header of a file to decrypt has been read. */
  #key?: CryptoKey;
  /** Goes out in one chunk with the first segment of an encrypted file. */
  #header?: Bytes;
  /** Grows up to one segment, because most files are much smaller. */
  #pending = spare ?? new Uint8Array();
  #filled = 0;
  /** Resolves when all segments so far have been released or dropped. It never rejects. */
  #released = Promise.resolve();
  /** Why the stream has stopped before its end. */
  #stopped?: { error: unknown };

  private constructor(
    private readonly direction: Direction,
    private readonly core: Instance,
    private readonly output: TransformStreamDefaultController<Bytes>,
    { handle, room }: Framing,
  ) {
    this.#handle = handle;
    this.#room = room;
    spare = undefined;
  }

  /** @param opened - The core's reply to `encrypt_framing` or `decrypt_framing`. */
  static async create(
    direction: Direction,
    core: Instance,
    output: TransformStreamDefaultController<Bytes>,
    opened: Reply<Framing>,
  ): Promise<WebCipher> {
    const cipher = new WebCipher(direction, core, output, opened.ok);
    if (direction === "encrypt") {
      cipher.#header = opened.data.slice(FILE_KEY_BYTES);
      await cipher.#importKey(opened.data.subarray(0, FILE_KEY_BYTES));
    }
    return cipher;
  }

  async feed(chunk: Uint8Array): Promise<void> {
    // The rest is copied, because its owner may change the chunk while we wait for the cipher.
    let rest: Uint8Array = new Uint8Array(this.#collect(chunk));
    // A full segment waits for another byte, which shows that it is not the last.
    while (rest.length > 0 && !this.#stopped) {
      await this.#pass(false);
      rest = this.#collect(rest);
    }
    // If this write succeeded, the writer's `close` would fail with a `TypeError` instead.
    // Only a failed stream has no desired size. A cancellation does not fail the write.
    if (this.#stopped && this.output.desiredSize === null) throw this.#stopped.error;
  }

  async finish(): Promise<void> {
    await this.#pass(true);
    spare = this.#pending.fill(0);
  }

  /** Takes as much of the input as the segment has room for, and returns the rest. */
  #collect(input: Uint8Array): Uint8Array {
    const taken = input.subarray(0, this.#room - this.#filled);
    const filled = this.#filled + taken.length;
    if (filled > this.#pending.length) {
      const larger = new Uint8Array(Math.min(4 * filled, this.#room));
      larger.set(this.#pending.subarray(0, this.#filled));
      this.#pending = larger;
    }
    this.#pending.set(taken, this.#filled);
    this.#filled = filled;
    return input.subarray(taken.length);
  }

  /**
   * Starts the work on what has been collected, and resolves when more may be collected. That is
   * when the segment before it is done, so WebCrypto has at most two segments at a time.
   */
  #pass(last: boolean): Promise<void> {
    const [key, earlier] = [this.#key, this.#released];
    const input = this.#pending.subarray(0, this.#filled);
    this.#filled = 0;
    const result = key ? this.#convert(key, input, last) : this.#readHeader(input, last);
    this.#released = this.#release(earlier, result);
    return key && !last ? earlier : this.#released;
  }

  /**
   * Passes on a result or its error, without waiting for more input. It never throws, because
   * if `flush` failed after a cancellation, the reader's `cancel` would fail too.
   */
  async #release(earlier: Promise<void>, result: Promise<Bytes>): Promise<void> {
    await Promise.allSettled([earlier, result]);
    if (this.#stopped) return;
    try {
      const bytes = this.#header ? concat(this.#header, await result) : await result;
      this.#header = undefined;
      if (bytes.length > 0) this.output.enqueue(bytes); // Throws if the stream has been cancelled.
    } catch (error) {
      this.#stopped = { error };
      this.output.error(error);
      this.core.invoke({ op: "close", handle: this.#handle });
    }
  }

  async #readHeader(start: Bytes, last: boolean): Promise<Bytes> {
    const request = { op: "read_header", handle: this.#handle, last };
    const { ok, data } = checked(this.core.invoke<Framing>(request, start));
    this.#room = ok.room;
    await this.#importKey(data);
    return new Uint8Array();
  }

  async #importKey(bytes: Bytes): Promise<void> {
    try {
      this.#key = await crypto.subtle.importKey("raw", bytes, "AES-GCM", false, [this.direction]);
    } catch (cause) {
      throw this.#deviceError(cause);
    } finally {
      bytes.fill(0);
    }
  }

  /** WebCrypto copies `input` before this returns, so the next segment may overwrite it. */
  async #convert(key: CryptoKey, input: Bytes, last: boolean): Promise<Bytes> {
    const request = { op: "next_segment", handle: this.#handle, length: input.length, last };
    const { ok, data: iv } = checked(this.core.invoke<{ room: number; refusal: Failure }>(request));
    this.#room = ok.room;
    try {
      const result = await crypto.subtle[this.direction]({ name: "AES-GCM", iv }, key, input);
      return new Uint8Array(result);
    } catch (cause) {
      const isRefused = this.direction === "decrypt" && (cause as Error).name === "OperationError";
      throw isRefused ? toError(ok.refusal) : this.#deviceError(cause);
    }
  }

  #deviceError(cause: unknown): DeviceError {
    const message = `WebCrypto cannot ${this.direction} (${cause}); free some memory and try again`;
    return new DeviceError(message, { cause });
  }
}

function concat(first: Bytes, second: Bytes): Bytes {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}
