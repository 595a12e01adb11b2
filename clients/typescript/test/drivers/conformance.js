// Performs the tasks of `quorumvault conformance` (docs/protocol/conformance.md), in Node and in browsers.

const FEATURES = [
  "token-renewal",
  "sign-in",
  "password-change",
  "failing-state",
  "second-form",
  "nfd-setting",
  "if-absent",
  "succession",
  "retired",
  "ranges",
  "saved-attempts",
  "signed-shares",
  "one-proof",
  "second-opinions",
  "final-deletion",
];

const OUTCOMES = {
  WrongPasswordError: "wrong-password",
  AlreadyRegisteredError: "already-registered",
  TamperedError: "tampered",
  RollbackDetectedError: "rollback",
  RefusedError: "unsupported",
  UnavailableError: "unavailable",
  DeniedError: "token",
  SignInRequiredError: "sign-in-required",
  NotRegisteredError: "not-registered",
  ExhaustedError: "exhausted",
  LockedError: "locked",
  SupersededError: "superseded",
  ConflictError: "conflict",
  StorageError: "not-saved",
};

/** Returns the result of one task. `sdk` is the package's module for this platform. */
export async function perform(sdk, task, storage) {
  try {
    const vault = await open(sdk, task, storage);
    return { outcome: "ok", features: FEATURES, ...(await operate(vault, task)) };
  } catch (error) {
    return failureOf(error);
  }
}

export function open(sdk, task, storage) {
  return sdk.Vault.open({
    connection: connectionOf(task),
    account: task.account ?? "unused",
    ...tokensOf(task),
    storage: task.saves_fail ? withFullDisk(storage) : storage,
  });
}

export function failureOf(error) {
  return {
    outcome: OUTCOMES[error.name] ?? "error",
    guesses_remaining: error.guessesRemaining,
    message: error.obstacle ? `${error} [${error.obstacle}]` : String(error),
  };
}

/** Performs the tasks that are served at `url` until there are no more. */
export async function performAll(sdk, url, storageOf) {
  for (;;) {
    const answer = await fetch(`${url}/task`);
    if (answer.status === 204) return;
    const task = await answer.json();
    const body = JSON.stringify(await perform(sdk, task, storageOf(task)));
    await fetch(`${url}/result/${task.id}`, { method: "POST", body });
  }
}

/** The stream for `encrypt` and `decrypt`, which only the tests between languages ask for. */
export function cipherOf(sdk, task) {
  const Cipher = task.operation === "encrypt" ? sdk.EncryptionStream : sdk.DecryptionStream;
  return new Cipher(keyOf(task), { associatedData: task.associated_data });
}

function keyOf(task) {
  return Uint8Array.from(task.backup_key.match(/../g), (hex) => parseInt(hex, 16));
}

async function operate(vault, task) {
  switch (task.operation) {
    case "register": {
      await vault.register(task.password, { backupKey: keyOf(task), replace: replaceOf(task) });
      return {};
    }
    case "resume":
      await vault.resumeRegistration();
      return {};
    case "recover": {
      const { backupKey } = await vault.recover(task.password);
      const pairs = Array.from(backupKey, (byte) => byte.toString(16).padStart(2, "0"));
      return { backup_key: pairs.join("") };
    }
    case "change-password":
      await vault.changePassword(task.password, task.new_password);
      return {};
    case "status":
      return { guesses_remaining: (await vault.status()).guessesRemaining };
    case "delete":
      await vault.delete({ final: task.final });
      return {};
    default:
      throw new Error(`unknown operation ${task.operation}`);
  }
}

function replaceOf(task) {
  if (task.if_absent) return "nothing";
  return task.replace ? "any" : "own";
}

function vaultOf({ cluster_id, endpoints, ca_pem, opaque_public_key, nfd_guess, signing_keys }) {
  return { cluster_id, endpoints, ca_pem, opaque_public_key, nfd_guess, signing_keys };
}

function connectionOf(task) {
  if (task.ranges) {
    const named = (id) => id && vaultOf(id === task.cluster_id ? task : task.previous);
    const inline = (range) => ({
      ...range,
      current: named(range.current),
      previous: named(range.previous),
    });
    return { ranges: task.ranges.map(inline) };
  }
  if (task.previous) return { current: vaultOf(task), previous: vaultOf(task.previous) };
  if (task.retired) return { current: vaultOf(task), retired: task.retired };
  return vaultOf(task);
}

function tokensOf(task) {
  const token = ({ clusterId, renew }) => {
    if (clusterId !== task.cluster_id) return task.previous.token;
    return (renew && task.fresh_token) || task.token;
  };
  return { token, previousToken: token };
}

function withFullDisk(storage) {
  return {
    tryLock: () => storage.tryLock(),
    load: () => storage.load(),
    save: () => Promise.reject(new Error("the disk is full")),
  };
}
