/**
 * Warnings before credentials expire. Every peer refuses an expired certificate, and an expired
 * revocation list makes this host refuse every peer.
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
      `"dwcp keys issue ${nodeId}" makes a new one; SIGHUP reads it`,
    ],
    [
      'the certificate of the authority',
      Date.parse(new X509Certificate(identity.authorityPem).validTo),
      'every node needs certificates of a new one',
    ],
    [
      'the list of revoked certificates, identity.crlFile,',
      revocationList?.nextUpdateMs ?? Infinity,
      '"dwcp keys crl" signs a new one; without it this host refuses every peer from then on',
    ],
  ];
  return dates.flatMap(([what, untilMs, todo]) => {
    if (untilMs - nowMs > SOON_DAYS * DAY_MS) return [];
    const until = new Date(untilMs).toISOString();
    const isOver = untilMs <= nowMs;
    return [`${what} ${isOver ? 'ended' : 'is good until'} ${until}: ${todo}`];
  });
}
