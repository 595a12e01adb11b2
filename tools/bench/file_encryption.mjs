// Times the TypeScript package's streams, in Node or in a page. file_encryption.py runs it.

const MIB = 1 << 20;
/** The size of the chunks in which files and responses arrive. */
const CHUNK_BYTES = 64 << 10;
const PICTURE_BYTES = 150_000;
const KEY = new Uint8Array(32).fill(7);
const CIPHER = { name: "AES-GCM", iv: new Uint8Array(12) }; // The content is no secret.
const STREAMS = { encrypt: "EncryptionStream", decrypt: "DecryptionStream" };

function cut(bytes, size) {
  const piece = (_, number) => bytes.subarray(number * size, (number + 1) * size);
  return Array.from({ length: Math.ceil(bytes.length / size) }, piece);
}

function pipe(chunks, stream, write = () => {}) {
  let next = 0;
  const pull = (source) => (next < chunks.length ? source.enqueue(chunks[next++]) : source.close());
  return new ReadableStream({ pull }).pipeThrough(stream).pipeTo(new WritableStream({ write }));
}

/** The chunks of a file's plaintext and of its ciphertext, by the direction that takes them. */
async function inputsOf(sdk, size) {
  const [encrypt, decrypt] = [cut(new Uint8Array(size).fill(1), CHUNK_BYTES), []];
  const keep = (bytes) => void decrypt.push(...cut(bytes, CHUNK_BYTES));
  await pipe(encrypt, new sdk.EncryptionStream(KEY), keep);
  return { encrypt, decrypt };
}

/** WebCrypto without the package or a format. Like the package, it has two calls at a time. */
async function plainWebCrypto(direction, segments) {
  const key = await crypto.subtle.importKey("raw", KEY, "AES-GCM", false, Object.keys(STREAMS));
  let input = new Uint8Array(MIB).fill(1);
  if (direction === "decrypt") {
    input = new Uint8Array(await crypto.subtle.encrypt(CIPHER, key, input.subarray(16)));
  }
  const call = (bytes) => crypto.subtle[direction](CIPHER, key, bytes);
  const inputs = Array.from({ length: segments }, () => input.slice());
  const chunks = inputs.flatMap((each) => cut(each, CHUNK_BYTES));

  function stream() {
    const segment = new Uint8Array(MIB);
    let [filled, running] = [0, undefined];
    async function pass(output, next) {
      const earlier = running;
      [filled, running] = [0, next];
      if (earlier) output.enqueue(new Uint8Array(await earlier));
    }
    const transform = (chunk, output) => {
      segment.set(chunk, filled);
      filled += chunk.length;
      return filled === MIB ? pass(output, call(segment)) : undefined;
    };
    return pipe(chunks, new TransformStream({ transform, flush: (output) => pass(output) }));
  }

  function calls() {
    const waiting = inputs.values();
    const work = async () => {
      for (const each of waiting) await call(each);
    };
    return Promise.all([work(), work()]);
  }

  return { "plain WebCrypto in a stream": stream, "WebCrypto's calls alone": calls };
}

/** The seconds of each contender in each round. They take turns, after a round to warm up. */
async function race(contenders, rounds) {
  const seconds = {};
  for (let round = 0; round <= rounds; round++) {
    for (const [name, work] of Object.entries(contenders)) {
      const began = performance.now();
      await work(round === 0);
      seconds[name] ??= [];
      if (round > 0) seconds[name].push((performance.now() - began) / 1000);
    }
  }
  return seconds;
}

/** `own` and `other` are the URLs of two builds' entry points; `other` may be null. */
export async function measure({ own, other, megabytes, pictures, rounds }) {
  const sdks = { own: await import(own), ...(other && { other: await import(other) }) };
  const results = [];
  for (const [direction, stream] of Object.entries(STREAMS)) {
    const segments = Math.round((megabytes * 1e6) / MIB);
    const file = (await inputsOf(sdks.own, segments * MIB))[direction];
    const large = {
      own: () => pipe(file, new sdks.own[stream](KEY)),
      ...(await plainWebCrypto(direction, segments)),
    };
    results.push([`${direction} ${megabytes} MB`, await race(large, rounds)]);

    const picture = (await inputsOf(sdks.own, PICTURE_BYTES))[direction];
    const oneByOne = (sdk) => async (isWarmUp) => {
      const count = isWarmUp ? pictures / 10 : pictures;
      for (let done = 0; done < count; done++) await pipe(picture, new sdk[stream](KEY));
    };
    const small = {
      own: oneByOne(sdks.own),
      ...(other && { "the other build": oneByOne(sdks.other) }),
    };
    results.push([`${direction} ${pictures} pictures of 150 kB`, await race(small, rounds)]);
  }
  return results;
}
