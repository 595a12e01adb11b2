import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as sdk from "../dist/node.js";

export const CLUSTER = "00112233-4455-6677-8899-aabbccddeeff";

export function temporaryFolder(t) {
  const folder = mkdtempSync(join(tmpdir(), "quorumvault-"));
  t.after(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** A key, and a certificate that is its own authority. */
export function certificate(t, { host = "IP:127.0.0.1", node = 1 } = {}) {
  const folder = temporaryFolder(t);
  const [key, cert] = [join(folder, "key.pem"), join(folder, "cert.pem")];
  const names = `subjectAltName=${host},URI:quorumvault://${CLUSTER}/node/${node}`;
  const options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split(" ");
  const subject = ["-subj", `/OU=seat ${node}/CN=${node}`, "-addext", names];
  execFileSync("openssl", [...options, ...subject, "-keyout", key, "-out", cert], {
    stdio: "pipe",
  });
  return { key: readFileSync(key, "utf8"), cert: readFileSync(cert, "utf8") };
}

/** Listens on loopback until the test ends, and returns `host:port`. */
export async function listen(t, server) {
  const sockets = new Set();
  server.on("connection", (socket) => sockets.add(socket));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return `127.0.0.1:${server.address().port}`;
}

export function deferred() {
  let resolve;
  const promise = new Promise((fulfil) => {
    resolve = fulfil;
  });
  return { promise, resolve };
}

const RECORD = {
  state: "none",
  pending: null,
  era: 0,
  limit: 10,
  receipt: { cluster_id: CLUSTER, shard: 0, index: 1, version: 0, restore_epoch: 0 },
};
const INFO = {
  cluster_id: CLUSTER,
  name: "test",
  opaque_public_key: "nGNQHrQfZQV83ry_amzCsHySG1bTiuJbHLelyrO1eVg",
  suite: "OPAQUE-3DH-ristretto255-SHA512",
  ksf: "argon2id-v19-t3-m65536-p4",
  limit: 10,
  node: 1,
  nodes: [1, 2, 3, 4, 5].map((id) => ({ id, seat: id, dc: `dc${id}` })),
};

/** The connection to one node that has no key for any account. */
export async function emptyNode(t) {
  const identity = certificate(t);
  const server = https.createServer(identity, ({ url, headers }, response) => {
    response.setHeader("X-Request-Id", headers["x-request-id"]);
    response.end(JSON.stringify(url === "/v1/vault" ? INFO : RECORD));
  });
  const endpoints = [{ url: `https://${await listen(t, server)}`, node: 1, seat: 1 }];
  return { cluster_id: CLUSTER, endpoints, ca_pem: identity.cert };
}

/** An app's own storage, which has no `removeState`. */
export class MemoryStorage {
  locked = false;
  state = null;

  async tryLock() {
    if (this.locked) return null;
    this.locked = true;
    return () => {
      this.locked = false;
    };
  }

  async load() {
    return this.state;
  }

  async save(state) {
    this.state = state;
  }
}

export async function open(t, options) {
  const defaults = { account: "alice", token: "token", storage: new MemoryStorage() };
  return sdk.Vault.open({ connection: await emptyNode(t), ...defaults, ...options });
}
