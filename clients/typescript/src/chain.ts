/**
 * Verifies that the vault's authority has signed a peer's certificate (I11).
 *
 * Node checks that too, but by options that any module of the app can replace: some add their
 * company's authority to every TLS context, and some force their own agent on every request.
 */

import { X509Certificate } from "node:crypto";
import type { PeerCertificate, TLSSocket } from "node:tls";

/** The most that a node's certificate may have. */
const MAX_INTERMEDIATES = 4;

const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** The authorities against which each open connection has been verified. */
const verified = new WeakMap<TLSSocket, string>();

/** Throws unless one of these authorities has signed it, directly or through intermediates. */
export function requireSignedBy(authorityPem: string, peer: TLSSocket): void {
  if (verified.get(peer) === authorityPem) return;
  const authorities = (authorityPem.match(PEM_BLOCK) ?? []).map((pem) => new X509Certificate(pem));
  let link: PeerCertificate | undefined = peer.getPeerCertificate(true);
  let below: X509Certificate | undefined;
  for (let depth = 0; link?.raw && depth <= MAX_INTERMEDIATES; depth++) {
    const certificate = new X509Certificate(link.raw);
    if (below && !(certificate.ca && isIssuedBy(below, certificate))) break;
    if (authorities.some((authority) => isIssuedBy(certificate, authority))) {
      verified.set(peer, authorityPem);
      return;
    }
    below = certificate;
    link = link.issuerCertificate;
  }
  throw new Error("the vault's authority has not signed it");
}

/** `checkIssued` compares only names and key usages. */
function isIssuedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);
}
