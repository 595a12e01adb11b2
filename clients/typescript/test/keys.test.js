import assert from "node:assert/strict";
import { test } from "node:test";
import * as sdk from "../dist/node.js";
import { Instance } from "../dist/wasm.js";

const key = await sdk.generateBackupKey();

test("the digits are read back, however they are spaced and cased", async () => {
  const digits = await sdk.formatDigits(key);
  assert.equal(digits.split("\n").length, 4);
  assert.deepEqual(await sdk.parseDigits(digits), key);
  assert.deepEqual(await sdk.parseDigits(digits.toUpperCase().replace(/\s/g, "")), key);
  await assert.rejects(sdk.parseDigits(digits.slice(1)), sdk.MistypedDigitsError);
});

test("a typing error is located by the key, and by its id", async () => {
  const digits = await sdk.formatDigits(key);
  const mistyped = (digits[0] === "0" ? "1" : "0") + digits.slice(1);
  const keyIds = [await sdk.keyId(key)];
  const expected = { name: "MistypedDigitsError", positions: [1] };
  await sdk.confirmDigits(digits, key);
  await assert.rejects(sdk.confirmDigits(mistyped, key), expected);
  await assert.rejects(sdk.parseDigits(mistyped, { keyIds }), expected);
});

test("the reminder check knows the password, and Argon2id leaves this thread free", async (t) => {
  const onThisThread = t.mock.method(Instance.prototype, "invoke");
  const check = await sdk.createPasswordCheck("caf\u00e9", key);
  assert.equal(await sdk.checkPassword("cafe\u0301", key, check), true);
  assert.equal(await sdk.checkPassword("cafe", key, check), false);
  const requests = new Set(onThisThread.mock.calls.map((call) => call.arguments[0].op));
  assert.deepEqual([...requests], ["start", "step", "close"]);
});
