// Makes calls with one fault in the real storage, worker, token function or network, for
// clients/tests/test_typescript_faults.py. It runs in Node and in browsers.

import { platform } from "../../dist/platform.js";
import * as clock from "./clock.js";

const real = { ...platform, fetch: globalThis.fetch.bind(globalThis) };

/** The methods that the test calls. `storageOf` returns the real storage with a given name. */
export function createDevice(sdk, storageOf) {
  let call;
  return {
    begin(task) {
      call = new FaultyCall(sdk, storageOf(task.storage), task);
    },
    poll: (hasArrived) => call.poll(hasArrived),
    endHang: () => call.endHang(),
    async isFree(name) {
      const unlock = await storageOf(name).tryLock();
      await unlock?.();
      return unlock !== null;
    },
  };
}

/**
 * `task.site` is where the fault is, such as "save 2" or "token 1", and `task.fault` what happens
 * there. The nodes make the faults of the network; `task.path` matches the requests that meet them.
 */
class FaultyCall {
  #sites = [];
  #warnings = [];
  #cancel = new AbortController();
  #began = performance.now();
  /** The number of operations that will end by themselves. The clock must not jump over them. */
  #working = 0;
  #workers = 0;
  #hasSentFaulty = false;
  #isReached = false;
  #result = null;
  #hang = new Promise((resolve) => {
    this.endHang = resolve;
  });

  constructor(sdk, storage, task) {
    this.task = task;
    platform.startWorker = (onReply, onError) => this.#startWorker(onReply, onError);
    platform.compile = (cache) => this.#work(real.compile(cache));
    if (real.sendPinned) {
      platform.sendPinned = (send, ...rest) => this.#send(send.url, real.sendPinned(send, ...rest));
    } else {
      globalThis.fetch = (url, options) => this.#send(String(url), fetchWhole(url, options));
    }
    this.#run(sdk, storage)
      .catch(({ name, message, reason, charged }) => ({ error: name, message, reason, charged }))
      .then((result) => {
        this.#result = result;
      });
  }

  /** Returns the report once the call is over. `hasArrived`: a node has met the fault. */
  poll(hasArrived) {
    this.#isReached ||= hasArrived;
    if (this.#result) {
      return {
        ...this.#result,
        sites: this.#sites,
        warnings: this.#warnings,
        reached: this.#isReached,
        waited_ms: performance.now() - this.#began,
        left_over: { workers: this.#workers, timers: clock.pendingTimers().length },
      };
    }
    const isOnItsWay = this.#hasSentFaulty && !this.#isReached;
    if (this.#isReached && this.task.fault === "cancel" && !this.#cancel.signal.aborted) {
      this.#cancel.abort();
    } else if (this.#working === 0 && !isOnItsWay) {
      clock.jump();
    }
    return null;
  }

  async #run(sdk, storage) {
    const { connection, operation, password, key } = this.task;
    const opening = sdk.Vault.open({
      connection,
      account: "alice",
      token: () => this.#meet("token", () => this.task.token),
      storage: this.#wrap(storage),
      onWarning: (warning) => this.#warnings.push(warning),
    });
    const vault = await this.#work(opening);
    const { signal } = this.#cancel;
    const result = await {
      recover: () => vault.recover(password, { signal }),
      register: () => vault.register(password, { signal, backupKey: Uint8Array.from(key) }),
      resume: () => vault.resumeRegistration({ signal }),
      remove: () => vault.removeState({ signal }),
    }[operation]();
    return { error: null, key: result?.backupKey && [...result.backupKey] };
  }

  #wrap(storage) {
    const tryLock = async () => {
      const unlock = await storage.tryLock();
      return unlock && (() => this.#meet("unlock", unlock));
    };
    return {
      tryLock: () => this.#meet("lock", tryLock),
      load: () => this.#meet("load", () => storage.load()),
      save: (state) => this.#meet("save", () => storage.save(state)),
      removeState: () => this.#meet("remove", () => storage.removeState()),
    };
  }

  /** Counts an operation of this kind, and returns its fault if it has one. */
  #faultOf(kind) {
    const site = `${kind} ${this.#sites.filter((each) => each.startsWith(kind)).length + 1}`;
    this.#sites.push(site);
    if (site !== this.task.site) return null;
    this.#isReached = true;
    return this.task.fault;
  }

  /** An operation that hangs is performed late, when the test ends the hang. */
  async #meet(kind, perform) {
    const fault = this.#faultOf(kind);
    if (fault === "hang" || fault === "cancel") await this.#hang;
    if (fault === "nonsense") return { nonsense: true };
    if (fault === "fail") throw new RangeError("secret");
    const result = await this.#work(perform());
    if (fault === "fail late") throw new RangeError("secret");
    return result;
  }

  async #work(operation) {
    this.#working++;
    try {
      return await operation;
    } finally {
      this.#working--;
    }
  }

  #send(url, sending) {
    const { path, fault } = this.task;
    const isHit = path !== null && new RegExp(path).test(url.split("?")[0]);
    const hangs = isHit && /hang|trickle|cancel/.test(fault);
    this.#hasSentFaulty ||= hangs;
    return hangs ? sending : this.#work(sending);
  }

  #startWorker(onReply, onError) {
    const jobs = [];
    const finishing = (listener) => (value) => {
      jobs.shift()?.();
      listener(value);
    };
    const worker = real.startWorker(finishing(onReply), finishing(onError));
    this.#workers++;
    return {
      postMessage: (job) => {
        const fault = this.#faultOf("worker");
        if (fault === "hang" || fault === "cancel") return;
        this.#work(new Promise((done) => jobs.push(done)));
        if (fault === "nonsense") queueMicrotask(() => finishing(onReply)({ ok: { output: 5 } }));
        else worker.postMessage(fault === "fail" ? null : job); // The worker crashes on null.
      },
      terminate: () => {
        this.#workers--;
        return worker.terminate();
      },
    };
  }
}

/** As `fetch`, but a body that is not meant to trickle has arrived when the promise resolves. */
async function fetchWhole(url, options) {
  const response = await real.fetch(url, options);
  if (response.headers.has("Content-Length")) await response.clone().arrayBuffer();
  return response;
}
