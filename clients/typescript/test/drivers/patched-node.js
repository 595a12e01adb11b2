// The driver in a process that has changed Node's TLS. Its arguments are the change and a CA file.

import { readFileSync } from "node:fs";
import tls from "node:tls";

const [change, file] = process.argv.splice(2);
const { createSecureContext, connect } = tls;

const CHANGES = {
  "further-authority"() {
    const further = readFileSync(file);
    tls.createSecureContext = (options) =>
      createSecureContext({ ...options, ca: [options.ca, further] });
  },
  "no-refusal"() {
    tls.connect = (options) => connect({ ...options, rejectUnauthorized: false });
  },
};

CHANGES[change]();
await import("./node.js");
