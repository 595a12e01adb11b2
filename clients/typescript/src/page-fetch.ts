/**
 * Asks a node from a page, with as few preflights as CORS allows and with no answer from a cache.
 *
 * A `cache` mode that bypasses the HTTP cache also bypasses the cache of preflights in Chromium and
 * Firefox, which adds a round trip to every request. So requests use the default mode, and rely on
 * the `Cache-Control: no-store` that nodes of all releases send with every answer.
 */

/**
 * Without a token, only `X-Request-Id` would need a preflight. But a service worker may ignore
 * `no-store`, so the id is left out only where it is certain that there is none.
 */
export function omitsRequestId(): boolean {
  try {
    return navigator.serviceWorker.controller === null;
  } catch {
    return false; // A worker or a sandboxed frame cannot tell.
  }
}

export async function fetchFromPage(url: string, request: RequestInit): Promise<Response> {
  if (request.method !== "GET") return fetch(url, request);

  const answer = await fetch(url, request).catch(() => null);
  if (answer && forbidsStoring(answer)) return answer;
  // A proxy may have changed the header, or once sent a redirect that the browser has kept.
  answer?.body?.cancel().catch(() => {});
  return fetch(url, { ...request, cache: "reload" });
}

function forbidsStoring(answer: Response): boolean {
  return /(^|,)\s*no-store\s*(,|$)/i.test(answer.headers.get("Cache-Control") ?? "");
}
