import { open } from "node:fs/promises";

/** The file could be read, but it is too long or not UTF-8. */
export class NotTextError extends RangeError {}

/** Reads a UTF-8 file of at most `maxBytes`. */
export async function readText(path: string, maxBytes: number): Promise<string> {
  const file = await open(path, "r");
  try {
    const buffer = new Uint8Array(maxBytes + 1);
    let length = 0;
    while (length <= maxBytes) {
      const { bytesRead } = await file.read(buffer, length, buffer.length - length, null);
      if (bytesRead === 0) return decode(buffer.subarray(0, length), path);
      length += bytesRead;
    }
    throw new NotTextError(`${path} has more than ${maxBytes} bytes`);
  } finally {
    await file.close();
  }
}

function decode(bytes: Uint8Array, path: string): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw new NotTextError(`${path} is not UTF-8`);
  }
}
