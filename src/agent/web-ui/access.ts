/**
 * Authentication for the web UI. The admin service gives an operator a single-use link, which the
 * browser exchanges for a session cookie. Only hashes of the secrets are stored.
 */
import { createHash, randomBytes } from 'node:crypto';

const LOGIN_LINK_TTL_MS = 60_000;
export const SESSION_TTL_MS: number = 8 * 3_600_000;
/**
 * At this limit the oldest link or session is evicted, so that repeated requests cannot block new
 * logins.
 */
const GRANTS_MAX = 1000;

interface Grant {
  readonly operator: string;
  /** Whether the certificate with which the operator asked for the link was revoked since. */
  readonly isRevoked: () => boolean;
  readonly expiresAtMs: number;
}

export class WebUiAccess {
  readonly #loginLinks = new Map<string, Grant>();
  readonly #sessions = new Map<string, Grant>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs;
  }

  /** Creates the secret for a login link, valid once and for one minute. */
  createLoginSecret(operator: string, isRevoked: () => boolean = () => false): string {
    return this.#issueGrant(this.#loginLinks, { operator, isRevoked }, LOGIN_LINK_TTL_MS);
  }

  /**
   * Exchanges a link's secret for a session secret. Returns null if the secret is unknown, already
   * used or expired.
   */
  redeemLoginSecret(secret: string): string | null {
    const link = this.#findValidGrant(this.#loginLinks, secret);
    this.#loginLinks.delete(hashSecret(secret));
    return link === null ? null : this.#issueGrant(this.#sessions, link, SESSION_TTL_MS);
  }

  /** The operator whose link began the session. Null for an unknown, expired or revoked one. */
  operatorOf(session: string): string | null {
    return this.#findValidGrant(this.#sessions, session)?.operator ?? null;
  }

  #issueGrant(
    grants: Map<string, Grant>,
    holder: Omit<Grant, 'expiresAtMs'>,
    ttlMs: number,
  ): string {
    const [oldest] = grants.keys();
    if (grants.size >= GRANTS_MAX && oldest !== undefined) grants.delete(oldest);
    const secret = randomBytes(32).toString('base64url');
    grants.set(hashSecret(secret), { ...holder, expiresAtMs: this.#nowMs() + ttlMs });
    return secret;
  }

  #findValidGrant(grants: ReadonlyMap<string, Grant>, secret: string): Grant | null {
    const grant = grants.get(hashSecret(secret));
    return grant === undefined || grant.expiresAtMs < this.#nowMs() || grant.isRevoked()
      ? null
      : grant;
  }
}

/** Secrets are looked up by hash, so that the timing of a lookup reveals nothing about them. */
function hashSecret(secret: string): string {
  return createHash('sha256').update(secret).digest('base64');
}
