import assert from "node:assert/strict";
import { createCipheriv, hkdfSync, randomBytes } from "node:crypto";
import { describe, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import * as sdk from "../dist/node.js";
import { Instance } from "../dist/wasm.js";
import { deferred } from "./support.js";

const MIB = 1 << 20;
/** The plaintext in the first segment, and in each later one. */
const [FIRST, LATER] = [MIB - 56, MIB - 16];
const key = randomBytes(32);
const options = { associatedData: "Zoë's chat" };
const plain = randomBytes(FIRST + 2 * LATER + 100);
const sealed = seal(segmentsOf(plain));

const encryption = () => new sdk.EncryptionStream(key, options);
const decryption = () => new sdk.DecryptionStream(key, options);

/** Writes the format without the package (backup-format.md, Streams). */
function seal(segments, header = Buffer.concat([Buffer.of(40), randomBytes(39)])) {
  const fileKey = hkdfSync("sha256", key, header.subarray(1, 33), options.associatedData, 32);
  const parts = segments.flatMap((segment, number) => {
    const ending = Buffer.of(0, 0, 0, number, number === segments.length - 1 ? 1 : 0);
    const nonce = Buffer.concat([header.subarray(33), ending]);
    const cipher = createCipheriv("aes-256-gcm", Buffer.from(fileKey), nonce);
    return [cipher.update(segment), cipher.final(), cipher.getAuthTag()];
  });
  return Buffer.concat([header, ...parts]);
}

function segmentsOf(bytes) {
  return [bytes.subarray(0, FIRST), ...cut(bytes.subarray(FIRST), LATER)];
}

function cut(bytes, size) {
  const piece = (_, number) => bytes.subarray(number * size, (number + 1) * size);
  return Array.from({ length: Math.ceil(bytes.length / size) }, piece);
}

/** Returns what the stream has released, and its error if it has failed. */
async function run(stream, chunks) {
  const parts = [];
  const error = await ReadableStream.from(chunks)
    .pipeThrough(stream)
    .pipeTo(new WritableStream({ write: (part) => void parts.push(part) }))
    .catch((error) => error);
  return { parts, output: Buffer.concat(parts), error };
}

async function through(stream, chunks) {
  const { output, error } = await run(stream, chunks);
  if (error) throw error;
  return output;
}

function flipped(at) {
  const bytes = Buffer.from(sealed);
  bytes[at] ^= 1;
  return bytes;
}

const TOO_SHORT = [/^the file is too short to be an encrypted file$/, 0];
const FIRST_FAILS = [/^the file does not decrypt: .* another key or other associated data$/, 0];
const failsAfter = (mib) => [new RegExp(`after its first ${mib} MiB`), mib * LATER - 40];
const reordered = (...order) => Buffer.concat(order.map((number) => cut(sealed, MIB)[number]));

/** A file, its error, and how much of its plaintext is authentic. */
const DAMAGED = {
  "is empty": [Buffer.of(), ...TOO_SHORT],
  "ends in its header": [sealed.subarray(0, 39), ...TOO_SHORT],
  "ends after its header": [sealed.subarray(0, 40), ...TOO_SHORT],
  "has another first byte": [flipped(0), /^the file does not begin like an encrypted file$/, 0],
  "has another salt": [flipped(1), ...FIRST_FAILS],
  "has another prefix": [flipped(39), ...FIRST_FAILS],
  "has no whole tag": [sealed.subarray(0, 55), ...FIRST_FAILS],
  "is changed in its first segment": [flipped(40), ...FIRST_FAILS],
  "is changed in a later segment": [flipped(2 * MIB - 1), ...failsAfter(1)],
  "is changed in its last byte": [flipped(sealed.length - 1), ...failsAfter(3)],
  "ends after its first segment": [sealed.subarray(0, MIB), ...FIRST_FAILS],
  "ends after a later segment": [sealed.subarray(0, 3 * MIB), ...failsAfter(2)],
  "ends one byte after a segment": [sealed.subarray(0, 2 * MIB + 1), ...failsAfter(2)],
  "is changed and then cut": [flipped(MIB).subarray(0, 2 * MIB + 1), ...failsAfter(1)],
  "is reordered": [reordered(0, 2, 1, 3), ...failsAfter(1)],
  "repeats a segment": [reordered(0, 1, 1, 2, 3), ...failsAfter(2)],
  "is extended": [Buffer.concat([sealed, Buffer.of(0)]), ...failsAfter(3)],
  "ends with an empty segment": [seal([plain.subarray(0, FIRST), Buffer.of()]), ...failsAfter(1)],
};

for (const cipher of ["WebCrypto", "the core's cipher"]) {
  describe(`with ${cipher}`, () => {
    const check = (name, body) =>
      test(name, (t) => {
        if (cipher !== "WebCrypto") t.mock.getter(globalThis, "crypto", withoutSubtle(crypto));
        return body(t);
      });

    for (const size of [0, 1, FIRST - 1, FIRST, FIRST + 1, FIRST + LATER, plain.length]) {
      check(`a file of ${size} bytes has the format, however it is cut into chunks`, async () => {
        const content = plain.subarray(0, size);
        const file = await through(encryption(), cut(content, 50_001));
        assert.ok(file.equals(seal(segmentsOf(content), file.subarray(0, 40))));
        const chunks = [file.subarray(0, 7), new Uint8Array(), file.subarray(7)];
        assert.ok(content.equals(await through(decryption(), chunks)));
      });
    }

    for (const [fault, [file, message, authentic]] of Object.entries(DAMAGED)) {
      check(`a file that ${fault} is refused, and only checked plaintext comes out`, async () => {
        for (const size of [65_536, 5 * MIB]) {
          const { output, error } = await run(decryption(), cut(file, size));
          assert.ok(error instanceof sdk.DamagedFileError, String(error));
          assert.match(error.message, message);
          assert.ok(output.equals(plain.subarray(0, Math.min(output.length, authentic))));
        }
      });
    }

    check("a file with another key or purpose does not decrypt", async () => {
      const others = [new sdk.DecryptionStream(randomBytes(32), options)];
      for (const stream of [...others, new sdk.DecryptionStream(key)]) {
        await assert.rejects(through(stream, [sealed]), { message: FIRST_FAILS[0] });
      }
    });

    check("a stream refuses a short key and a chunk of text", async () => {
      for (const Stream of [sdk.EncryptionStream, sdk.DecryptionStream]) {
        await assert.rejects(through(new Stream(key.subarray(1)), []), sdk.InvalidArgumentError);
        await assert.rejects(through(new Stream(key), ["text"]), /must be a Uint8Array/);
      }
    });

    check("content enters the core only if there is no WebCrypto", async (t) => {
      const { mock } = t.mock.method(Instance.prototype, "invoke");
      await through(decryption(), [await through(encryption(), [plain])]);
      const most = Math.max(...mock.calls.map((call) => call.arguments[1]?.length ?? 0));
      assert.equal(most, cipher === "WebCrypto" ? 40 : MIB);
    });

    check("a segment and an error come out while the input stalls", async () => {
      const { readable, writable } = decryption();
      const [reader, writer] = [readable.getReader(), writable.getWriter()];
      const file = flipped(MIB);
      writer.write(file.subarray(0, MIB + 1));
      assert.equal((await reader.read()).value.length, FIRST);
      writer.write(file.subarray(MIB + 1, 2 * MIB + 1)).catch(() => {});
      await assert.rejects(reader.read(), sdk.DamagedFileError);
      await assert.rejects(writer.closed, sdk.DamagedFileError);
    });

    check("a writer that writes a damaged file and closes it gets the file's error", async () => {
      for (const [file, message] of Object.values(DAMAGED)) {
        const { readable, writable } = decryption();
        const writer = writable.getWriter();
        const read = assert.rejects(readable.pipeTo(new WritableStream()), { message });
        const written = writer.write(file).then(() => writer.close());
        await Promise.all([read, assert.rejects(written, { name: "DamagedFileError", message })]);
      }
    });

    check("a write does not fail because the reader cancels meanwhile", async () => {
      const { readable, writable } = decryption();
      const [reader, writer] = [readable.getReader(), writable.getWriter()];
      const cancelled = reader.read().then(() => reader.cancel("enough"));
      await Promise.all([writer.write(sealed), cancelled]);
      await assert.rejects(writer.closed, (reason) => reason === "enough");
    });

    check("a writer may use its buffer again, also a shared one", async () => {
      const { readable, writable } = encryption();
      const file = through(decryption(), readable);
      const [writer, buffer] = [writable.getWriter(), new Uint8Array(new SharedArrayBuffer(MIB))];
      for (const chunk of cut(plain, MIB)) {
        buffer.set(chunk);
        await writer.write(buffer.subarray(0, chunk.length));
      }
      await writer.close();
      assert.ok(plain.equals(await file));
    });

    check("a chunk that the stream has begun to convert may be wiped or transferred", async () => {
      const wipe = (chunk) => chunk.fill(0);
      const transfer = ({ buffer }) => structuredClone(buffer, { transfer: [buffer] });
      const convert = async ({ readable, writable }, input, takeBack) => {
        const output = through(new TransformStream(), readable);
        const [writer, chunk] = [writable.getWriter(), Buffer.from(input)];
        await writer.write(Buffer.of());
        await setImmediate(); // The stream is idle now, so it takes the next chunk at once.
        const written = writer.write(chunk);
        takeBack(chunk);
        return (await Promise.all([output, written, writer.close()]))[0];
      };
      for (const takeBack of [wipe, transfer]) {
        const file = await convert(encryption(), plain, takeBack);
        assert.ok(file.equals(seal(segmentsOf(plain), file.subarray(0, 40))));
        assert.ok(plain.equals(await convert(decryption(), sealed, takeBack)));
      }
    });

    check("an encrypted file comes out in whole MiB, and a small one in one chunk", async () => {
      const sizes = async (content) => {
        const { parts } = await run(encryption(), cut(content, 65_536));
        return parts.map((part) => part.length);
      };
      assert.deepEqual(await sizes(plain), [MIB, MIB, MIB, 116]);
      assert.deepEqual(await sizes(Buffer.of(1)), [57]);
    });

    check("a slow reader holds up an endless source, and cancels it", async () => {
      const cancelled = deferred();
      let pulled = 0;
      const pull = (source) => {
        pulled += 1;
        source.enqueue(plain.subarray(0, MIB / 4));
      };
      const source = new ReadableStream({ pull, cancel: cancelled.resolve });
      const reader = source.pipeThrough(encryption()).getReader();
      for (let segments = 1; segments <= 6; segments++) {
        await reader.read();
        await through(encryption(), []); // The source has time to run ahead.
        assert.ok(pulled / 4 <= segments + 3, `${pulled} chunks for ${segments} segments`);
      }
      await reader.cancel("enough");
      assert.equal(await cancelled.promise, "enough");
    });

    check("files that are converted at the same time do not mix", async () => {
      const contents = [1, 2, 3, 4].map((size) => randomBytes(size * 10_000));
      const roundTrip = async (content) =>
        through(decryption(), cut(await through(encryption(), cut(content, 999)), 999));
      await roundTrip(contents[3]);
      assert.deepEqual(await Promise.all(contents.map(roundTrip)), contents);
    });

    check("the failure of the source is that of the stream", async () => {
      const failure = new Error("the disk has failed");
      function* chunks() {
        yield sealed.subarray(0, 2 * MIB + 1);
        throw failure;
      }
      assert.equal((await run(decryption(), chunks())).error, failure);
    });
  });
}

function withoutSubtle(crypto) {
  return () => ({ getRandomValues: (bytes) => crypto.getRandomValues(bytes) });
}

/** Holds back the results of `subtle.decrypt`, until the test calls `release` on each. */
function heldDecryptions(t) {
  const decrypt = crypto.subtle.decrypt.bind(crypto.subtle);
  const calls = [];
  t.mock.method(crypto.subtle, "decrypt", (...given) => {
    const [result, gate] = [decrypt(...given), deferred()];
    const settled = Promise.allSettled([result]);
    calls.push({ release: () => settled.then(gate.resolve).then(() => setImmediate()) });
    return gate.promise.then(() => result);
  });
  const until = async (count) => {
    while (calls.length < count) await setImmediate();
  };
  return { calls, until };
}

test("WebCrypto has two segments at a time, and a later one waits for the check of the first", async (t) => {
  const { calls, until } = heldDecryptions(t);
  const ended = run(decryption(), [flipped(40)]);
  await until(2);
  await calls[1].release();
  await calls[0].release();
  const { output, error } = await ended;
  assert.match(error.message, FIRST_FAILS[0]);
  assert.deepEqual([output.length, calls.length], [0, 2]);
});

for (const [name, file, started] of [
  ["an intact file", sealed, 2],
  ["a damaged file", flipped(40), 2],
  ["the end of an intact file", seal([Buffer.of(1)]), 1],
  ["the end of a damaged file", sealed.subarray(0, 100), 1],
]) {
  test(`a cancellation during ${name} succeeds, and starts no more work`, async (t) => {
    const { calls, until } = heldDecryptions(t);
    const reader = ReadableStream.from([file]).pipeThrough(decryption()).getReader();
    const read = reader.read();
    await until(started);
    const cancelled = reader.cancel();
    for (const call of calls) await call.release();
    await cancelled;
    assert.deepEqual([(await read).done, calls.length], [true, started]);
  });
}

for (const method of ["importKey", "encrypt", "decrypt"]) {
  test(`a failure of subtle.${method} is not blamed on the file`, async (t) => {
    t.mock.method(crypto.subtle, method, () => Promise.reject(new RangeError("no memory")));
    const file = ReadableStream.from([plain]).pipeThrough(encryption());
    await assert.rejects(through(decryption(), file), sdk.DeviceError);
  });
}
