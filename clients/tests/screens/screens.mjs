// Performs one cell of the manual's table for each line of input. test_screens.py fills in the cells.

import { createInterface } from "node:readline";
import * as sdk from "quorumvault";

const { checkPassword, confirmDigits, createPasswordCheck, formatDigits, keyId, parseDigits } = sdk;
let result;

function shown(value) {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("base64");
  return typeof value === "string" || typeof value === "boolean" ? String(value) : "";
}

async function perform(row, file, state, token, password, old, key64, idText, text, name, check64) {
  const storage = new sdk.FileStorage(state);
  const vault = await sdk.Vault.open({ connection: file, account: "unused", token, storage });
  const [key, check] = [key64, check64].map((each) => Buffer.from(each, "base64"));
  const [id, keyIds] = [idText || null, [name]];
  switch (row) {
    // CELLS
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    const value = await perform(...line.split("\t"));
    if (value?.backupKey) result = value;
    console.log(`ok\t${shown(value).replaceAll("\n", " ")}`);
  } catch (error) {
    console.log(`${error.name.replace(/Error$/, "")}\t${error.message}`);
  }
}
