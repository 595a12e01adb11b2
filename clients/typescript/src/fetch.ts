/** Requests whose certificates the platform checks: all those of a browser. */

import { ReplacedFetchError, readerOf } from "./download.js";
import type { Obstacle } from "./errors.js";
import type { Send, SendResult } from "./messages.js";
import { platform } from "./platform.js";

const CERTIFICATE_CODES: Partial<Record<string, Obstacle>> = {
  CERT_HAS_EXPIRED: "certificate-dates",
  CERT_NOT_YET_VALID: "certificate-dates",
  DEPTH_ZERO_SELF_SIGNED_CERT: "certificate",
  ERR_TLS_CERT_ALTNAME_INVALID: "certificate",
  SELF_SIGNED_CERT_IN_CHAIN: "certificate",
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: "certificate",
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: "certificate",
};

export async function sendByFetch(request: Send, cancelled: AbortSignal): Promise<SendResult> {
  const stop = new AbortController();
  const timer = setTimeout(() => stop.abort(), request.timeout_ms);
  cancelled.addEventListener("abort", () => stop.abort());
  try {
    const headers = { ...request.headers };
    const omitsId = !headers.Authorization && platform.omitsRequestId?.();
    if (omitsId) delete headers["X-Request-Id"];
    const response = await platform.fetch(request.url, {
      method: request.method,
      headers,
      body: request.body,
      signal: stop.signal,
      redirect: "error",
      credentials: "omit",
      referrerPolicy: "no-referrer",
    });
    const body = await readBody(response, request.max_answer_bytes);
    if (body === null) return { type: "no-answer", cause: "too-large" };
    const retry_after = response.headers.get("Retry-After");
    const request_id = omitsId ? null : (response.headers.get("X-Request-Id") ?? "");
    const { status } = response;
    const answer = { status, body, retry_after, request_id, certificate: null };
    // A browser repeats a request whose connection broke, and shows only the last answer.
    return { type: "answer", ...answer, may_be_repeated: true };
  } catch (error) {
    // fetch does not tell whether the request has left, so both causes mean "perhaps".
    if (stop.signal.aborted) return { type: "no-answer", cause: "timeout" };
    return failureOf(error);
  } finally {
    clearTimeout(timer);
  }
}

/** Node's `fetch` gives the cause of a failure as a code. A browser hides it from the page. */
function failureOf(error: unknown): SendResult {
  if (error instanceof ReplacedFetchError) {
    return { type: "no-answer", cause: "network", advice: error.message };
  }
  const code: unknown = Object(Object(error).cause).code;
  if (typeof code === "string") {
    return { type: "no-answer", cause: CERTIFICATE_CODES[code] ?? "network", detail: code };
  }
  const detail =
    "it is unreachable, has no public certificate, does not allow this origin or a header that" +
    " the page adds to fetch, or is not in connect-src";
  return { type: "no-answer", cause: "network", detail };
}

/** The body as text; null, without reading on, if it has more than `maxBytes`. */
async function readBody(response: Response, maxBytes: number): Promise<string | null> {
  const reader = readerOf(response);
  const decoder = new TextDecoder();
  let text = "";
  let length = 0;
  while (reader) {
    const { done, value } = await reader.read();
    if (done) break;
    length += value.length;
    if (length > maxBytes) {
      await reader.cancel();
      return null;
    }
    text += decoder.decode(value, { stream: true });
  }
  return text + decoder.decode();
}
