import { spawn } from "node:child_process";
import { constants, type FileHandle, mkdir, open, rename, rm } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { platform } from "node:process";
import { requireText } from "./arguments.js";
import { StorageError } from "./errors.js";
import { NotTextError, readText } from "./files.js";
import { MAX_STATE_BYTES } from "./messages.js";
import type { StateStorage, Unlock } from "./storage.js";

const PRIVATE_FILE = 0o600;
const PRIVATE_FOLDER = 0o700;

/** Flags of `open` that take an exclusive lock. Node passes them on, but has no names for them. */
const BSD_O_EXLOCK = 0x20;
const WINDOWS_UV_FS_O_EXLOCK = 0x1000_0000;
const EXCLUSIVE_OPEN: Partial<Record<string, number>> = {
  darwin: BSD_O_EXLOCK | constants.O_NONBLOCK,
  freebsd: BSD_O_EXLOCK | constants.O_NONBLOCK,
  openbsd: BSD_O_EXLOCK | constants.O_NONBLOCK,
  win32: WINDOWS_UV_FS_O_EXLOCK,
};

// A `#private` field would fail behind a Proxy, as in Vue, and an app's subclass may use any name.
const PATH = Symbol("path");
const TEMPORARY = Symbol("temporary");

/**
 * Keeps the state of one account in a file with mode 0600. The Python SDK and the `quorumvault`
 * command can use the same file: they take the same lock, on the file `PATH.lock`.
 *
 * On Linux the lock needs the program `flock` of util-linux or BusyBox.
 */
export class FileStorage implements StateStorage {
  private readonly [PATH]: string;
  /** The name is fixed, so that the next write removes what a killed process has left. */
  private readonly [TEMPORARY]: string;

  /** @param path - One file for each account. Missing folders are created. */
  constructor(path: string) {
    this[PATH] = resolve(requireText(path, "the path of a FileStorage"));
    this[TEMPORARY] = join(dirname(this[PATH]), `.${basename(this[PATH])}.new`);
  }

  /** {@inheritDoc StateStorage.tryLock} */
  async tryLock(): Promise<Unlock | null> {
    await makeFolder(dirname(this[PATH]));
    const file = await openLocked(`${this[PATH]}.lock`);
    return file && (() => file.close());
  }

  /** {@inheritDoc StateStorage.load} */
  async load(): Promise<string | null> {
    try {
      return await readText(this[PATH], MAX_STATE_BYTES);
    } catch (error) {
      if (hasCode(error, "ENOENT")) return null;
      if (error instanceof NotTextError)
        throw new StorageError(error.message, { reason: "damaged" });
      throw error;
    }
  }

  /** {@inheritDoc StateStorage.save} */
  async save(state: string): Promise<void> {
    await rm(this[TEMPORARY], { force: true });
    try {
      await writeNewFile(this[TEMPORARY], state);
      await rename(this[TEMPORARY], this[PATH]);
    } finally {
      await rm(this[TEMPORARY], { force: true });
    }
    await syncFolder(dirname(this[PATH]));
  }

  /** {@inheritDoc StateStorage.removeState} */
  async removeState(): Promise<void> {
    // The empty lock file stays. If it were replaced, two processes could each hold a lock.
    await rm(this[TEMPORARY], { force: true });
    await rm(this[PATH], { force: true });
    await syncFolder(dirname(this[PATH]));
  }
}

async function writeNewFile(path: string, text: string): Promise<void> {
  const file = await open(path, "wx", PRIVATE_FILE);
  try {
    await file.writeFile(text);
    await file.sync();
  } finally {
    await file.close();
  }
}

/** A file survives a power failure only if the names of its folders do. */
async function makeFolder(path: string): Promise<void> {
  const firstNew = await mkdir(path, { recursive: true, mode: PRIVATE_FOLDER });
  if (firstNew === undefined) return;
  for (let folder = path; folder.startsWith(firstNew); folder = dirname(folder)) {
    await syncFolder(dirname(folder));
  }
}

async function syncFolder(path: string): Promise<void> {
  if (platform === "win32") return; // Windows cannot sync a folder.
  const folder = await open(path, "r");
  try {
    await folder.sync();
  } finally {
    await folder.close();
  }
}

/** Opens the file with a lock that ends when it is closed; null if somebody else has the lock. */
async function openLocked(path: string): Promise<FileHandle | null> {
  const flags = constants.O_RDWR | constants.O_CREAT | (constants.O_NOFOLLOW ?? 0);
  const exclusive = EXCLUSIVE_OPEN[platform];
  if (exclusive !== undefined) {
    try {
      return await open(path, flags | exclusive, PRIVATE_FILE);
    } catch (error) {
      if (hasCode(error, "EAGAIN") || hasCode(error, "EBUSY")) return null;
      throw error;
    }
  }
  const file = await open(path, flags, PRIVATE_FILE);
  let locked = false;
  try {
    locked = await flock(file);
    return locked ? file : null;
  } finally {
    if (!locked) await file.close();
  }
}

/**
 * Node has no flock(2), so a child process calls it. The lock belongs to the open file that both
 * processes share, and so stays with this one after the child has ended.
 */
function flock(file: FileHandle): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const child = spawn("flock", ["-n", "3"], { stdio: ["ignore", "ignore", "ignore", file.fd] });
    child.on("error", (cause) => {
      reject(
        new StorageError("cannot run the program flock; install util-linux or BusyBox", { cause }),
      );
    });
    child.on("exit", (code) => {
      if (code === 0 || code === 1) resolve(code === 0);
      else
        reject(
          new StorageError(`flock ended with code ${code}; choose a file system that has locks`),
        );
    });
  });
}

function hasCode(error: unknown, code: string): boolean {
  return (error as { code?: unknown } | null)?.code === code;
}
