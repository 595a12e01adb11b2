// Calls a method of the device of faults.js for each line of its input, and prints the result.

import { createInterface } from "node:readline";
import * as sdk from "../../dist/node.js";
import { createDevice } from "./faults.js";

const device = createDevice(sdk, (path) => new sdk.FileStorage(path));

for await (const line of createInterface({ input: process.stdin })) {
  const [method, argument] = JSON.parse(line);
  console.log(JSON.stringify((await device[method](argument)) ?? null));
}
