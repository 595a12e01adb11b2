/** Node's requests under the vault's own authority. Nothing is written to a peer before it is judged. */

import type { IncomingMessage } from "node:http";
import { Agent, request as httpsRequest, type Trust } from "node:https";
import type { TLSSocket } from "node:tls";
import { type NoAnswerCause, type Send, type SendResult, toBase64Url } from "./messages.js";
import type { Pinning } from "./platform.js";
import type { Races } from "./races.js";

/** A node closes an idle connection after 75 s. */
const IDLE_MS = 60_000;

/**
 * The agent keeps the connections of each authority apart, and idle ones do not keep the process
 * alive. It resumes no TLS session, because a resumed one shows no certificate.
 */
const agent = new Agent({ keepAlive: true, timeout: IDLE_MS, maxCachedSessions: 0 });

function hasIdleConnection(url: URL, trust: Trust): boolean {
  const host = url.hostname.replace(/^\[|\]$/g, "");
  const name = agent.getName({ host, port: url.port || "443", ...trust });
  return Boolean(agent.freeSockets[name]?.length);
}

export function sendPinned(
  send: Send,
  pinning: Pinning,
  races: Races,
  signal: AbortSignal,
): Promise<SendResult> {
  const trust: Trust = {
    ca: pinning.authorityPem,
    minVersion: "TLSv1.3",
    rejectUnauthorized: true, // Otherwise NODE_TLS_REJECT_UNAUTHORIZED could switch it off.
  };
  return new Promise((resolve) => {
    // This comes first, because the agent closes an open connection whose request is destroyed.
    const isConnected = hasIdleConnection(new URL(send.url), trust);
    if (isConnected && !races.takePlace(send.race)) {
      return resolve({ type: "no-answer", cause: "outrun" });
    }
    const { method, headers } = send;
    const request = httpsRequest(send.url, { agent, method, headers, ...trust });
    let socket: TLSSocket | undefined;
    let certificate: string | null = null; // It is set when the request leaves.

    const timeOut = () => fail(certificate ? "timeout" : "connect-timeout");
    const answerTimer = setTimeout(timeOut, send.timeout_ms);
    const connectTimer = setTimeout(timeOut, send.connect_timeout_ms);
    signal.addEventListener("abort", timeOut);

    function finish(result: SendResult): void {
      clearTimeout(answerTimer);
      clearTimeout(connectTimer);
      signal.removeEventListener("abort", timeOut);
      resolve(result);
    }

    function fail(cause: NoAnswerCause, detail?: string): void {
      finish({ type: "no-answer", cause, detail });
      request.destroy();
    }

    function takePlace(): void {
      if (!isConnected && !races.takePlace(send.race)) fail("outrun");
    }

    function judgeAndSend(peer: TLSSocket): void {
      clearTimeout(connectTimer);
      try {
        const presented = toBase64Url(peer.getPeerCertificate().raw);
        pinning.checkCertificate(presented);
        certificate = presented;
      } catch (error) {
        fail("certificate", (error as Error).message);
        return;
      }
      request.end(send.body ?? undefined); // Node writes the headers only now.
    }

    function receive(response: IncomingMessage): void {
      const decoder = new TextDecoder();
      let body = "";
      let length = 0;
      response.on("data", (chunk: Uint8Array) => {
        length += chunk.length;
        if (length > send.max_answer_bytes) fail("too-large");
        else body += decoder.decode(chunk, { stream: true });
      });
      response.on("error", () => fail("lost"));
      response.on("end", () => {
        const status = response.statusCode ?? 0;
        const retry_after = response.headers["retry-after"] ?? null;
        finish({ type: "answer", status, body: body + decoder.decode(), retry_after, certificate });
      });
    }

    request.on("socket", (assigned: TLSSocket) => {
      socket = assigned;
      if (assigned.authorized) return judgeAndSend(assigned);
      // Node's own listener begins TLS, unless the socket has been destroyed by then.
      assigned.prependOnceListener("connect", takePlace);
      assigned.once("secureConnect", () => judgeAndSend(assigned));
    });
    request.on("response", receive);
    request.on("error", (error: Error & { code?: string }) => {
      if (certificate) fail("lost", error.code);
      else if (socket?.authorizationError) fail("certificate", error.message);
      else fail("not-connected", error.code);
    });
  });
}
