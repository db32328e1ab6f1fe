/**
 * Access to the page. The admin service gives an operator a single-use link, which the browser exchanges for a cookie.
 * Only digests are stored, so the tables hold no usable secret.
 */
import { createHash, randomBytes } from 'node:crypto';

const LINK_LASTS_MS = 60_000;
export const SESSION_LASTS_MS: number = 8 * 3_600_000;
/** The oldest grant gives way: an operator who asks again and again locks nobody out. */
const KEPT_MAX = 1000;

interface Grant {
  readonly operator: string;
  readonly untilMs: number;
}

export class PageAccess {
  readonly #links = new Map<string, Grant>();
  readonly #sessions = new Map<string, Grant>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number = () => performance.now()) {
    this.#nowMs = nowMs;
  }

  /** The secret of a link, for one browser within a minute. */
  invite(operator: string): string {
    return this.#grant(this.#links, operator, LINK_LASTS_MS);
  }

  /** Spends the secret of a link; null for an unknown, spent or expired secret. */
  enter(secret: string): string | null {
    const operator = this.#find(this.#links, secret);
    this.#links.delete(digest(secret));
    return operator === null ? null : this.#grant(this.#sessions, operator, SESSION_LASTS_MS);
  }

  /** The operator whose link began the session. Null for an unknown or expired session. */
  operatorOf(session: string): string | null {
    return this.#find(this.#sessions, session);
  }

  #grant(grants: Map<string, Grant>, operator: string, lastsMs: number): string {
    const [oldest] = grants.keys();
    if (grants.size >= KEPT_MAX && oldest !== undefined) grants.delete(oldest);
    const secret = randomBytes(32).toString('base64url');
    grants.set(digest(secret), { operator, untilMs: this.#nowMs() + lastsMs });
    return secret;
  }

  #find(grants: ReadonlyMap<string, Grant>, secret: string): string | null {
    const grant = grants.get(digest(secret));
    return grant === undefined || grant.untilMs < this.#nowMs() ? null : grant.operator;
  }
}

/** Secrets are looked up by digest, so the time of a comparison tells nothing about a secret. */
function digest(secret: string): string {
  return createHash('sha256').update(secret).digest('base64');
}
