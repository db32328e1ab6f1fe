/**
 * Warns before credentials expire. Every peer refuses an expired certificate, and an expired CRL
 * makes this host refuse every peer.
 */
import { X509Certificate } from 'node:crypto';
import type { Credentials } from './credentials.ts';

const DAY_MS = 86_400_000;
const SOON_DAYS = 7;

/** One sentence with a remedy for each credential that has expired or will within a week. */
export function expiringSoon(
  { identity, revocationList }: Pick<Credentials, 'identity' | 'revocationList'>,
  nowMs: number = Date.now(),
): readonly string[] {
  const { nodeId } = identity;
  const dates: readonly (readonly [string, number, string])[] = [
    [
      'the certificate of this node',
      Date.parse(new X509Certificate(identity.certificatePem).validTo),
      `"dwcp keys issue ${nodeId}" issues a new one; send the agent SIGHUP to load it`,
    ],
    [
      'the CA certificate',
      Date.parse(new X509Certificate(identity.authorityPem).validTo),
      'create a new CA and issue every host a certificate from it',
    ],
    [
      'the CRL (identity.crlFile)',
      revocationList?.nextUpdateMs ?? Infinity,
      '"dwcp keys crl" signs a new one; with an expired CRL this host refuses every peer',
    ],
  ];
  return dates.flatMap(([what, untilMs, todo]) => {
    if (untilMs - nowMs > SOON_DAYS * DAY_MS) return [];
    const until = new Date(untilMs).toISOString();
    const isOver = untilMs <= nowMs;
    return [`${what} ${isOver ? 'expired on' : 'is valid until'} ${until}: ${todo}`];
  });
}
