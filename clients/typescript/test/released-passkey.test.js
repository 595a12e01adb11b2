// Chromium cannot export the secret of a passkey, so its recorded answer takes the passkey's place.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import "../dist/node.js"; // It tells the package how to load the core.
import { recoverWithPasskey } from "../dist/passkey.js";

const hex = (bytes) => Buffer.from(bytes).toString("hex");
const bytes = (text) => Uint8Array.from(Buffer.from(text, "hex"));

async function answer(released, { publicKey }) {
  const ids = publicKey.allowCredentials.map(({ id }) => hex(id));
  assert.deepEqual(ids, [released.credentialId]);
  assert.equal(hex(publicKey.extensions.prf.eval.first), released.salt);
  // Without verification of the user, an authenticator gives another output.
  assert.equal(publicKey.userVerification, "required");
  const prf = { results: { first: bytes(released.prfOutput).buffer } };
  return { getClientExtensionResults: () => ({ prf }) };
}

const names = readdirSync(new URL("../../tests/", import.meta.url));
const folders = names.filter((name) => name.startsWith("released_"));
assert.ok(folders.includes("released_0_3"));

for (const folder of folders) {
  test(`the passkey blob in ${folder} opens`, async () => {
    const file = new URL(`../../tests/${folder}/passkey.json`, import.meta.url);
    const released = JSON.parse(readFileSync(file, "utf8"));
    const credentials = { get: (request) => answer(released, request) };
    globalThis.PublicKeyCredential = class {};
    Object.defineProperty(globalThis, "navigator", { value: { credentials }, configurable: true });
    assert.equal(hex(await recoverWithPasskey(bytes(released.blob))), released.key);
  });
}
