/**
 * Warns before credentials expire. Every peer refuses an expired certificate, and an expired CRL
 * makes this host refuse every peer, unless the cluster renews its CRL itself.
 */
import type { Credentials } from './credentials.ts';

const DAY_MS = 86_400_000;
const EXPIRY_WARNING_DAYS = 30;
const NOT_RENEWED_HINT = `the host with the CA's key is not renewing it; see the agent's log, and "If the CA is lost" in docs/how-to/certificates.md`;

export function credentialsExpireWithin(credentials: Credentials, ms: number): boolean {
  const horizonMs = Date.now() + ms;
  return credentials.expiries.some(
    ({ credential, untilMs }) =>
      untilMs <= horizonMs && (credential !== 'crl' || credentials.enforcesCrlExpiry),
  );
}

/** One sentence with a remedy for each credential that has expired or will within 30 days. */
export function expiryWarnings(
  credentials: Credentials,
  nowMs: number = Date.now(),
): readonly string[] {
  const texts = {
    certificate: [
      'the certificate of this host',
      `"dwcp keys issue ${credentials.identity.nodeId}" issues a new one; send the agent SIGHUP to load it`,
    ],
    ca: ['the CA certificate', 'create a new CA and issue every host a certificate from it'],
    crl: [
      'the CRL (identity.crlFile)',
      '"dwcp keys crl" signs a new one; with an expired CRL this host refuses every peer',
    ],
  };
  return credentials.expiries.flatMap(({ credential, untilMs }) => {
    if (untilMs - nowMs > EXPIRY_WARNING_DAYS * DAY_MS) return [];
    const [what, manualRenewalHint] = texts[credential];
    const expiryText = `${untilMs <= nowMs ? 'expired on' : 'is valid until'} ${new Date(untilMs).toISOString()}`;
    return [
      `${what} ${expiryText}: ${credentials.isAutoRenewed && credential !== 'ca' ? NOT_RENEWED_HINT : manualRenewalHint}`,
    ];
  });
}
