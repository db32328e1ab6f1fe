/**
 * Tracks this host's view of its peers' behaviour. Silence, slowness and malformed messages raise a
 * suspicion score, which proves nothing, decays over time and is never shared. A conviction is
 * based on signed evidence and is permanent.
 */
import type { HostRepute } from '../../ports/group/group.ts';

const HALF_LIFE_US = 600_000_000;
/** Suspicions within this interval are assumed to share a cause, and count once. */
const SUSPICION_MERGE_US = 1_000_000;
const SUSPICION_SCORE_MIN = 0.1;

interface Suspicion {
  readonly score: number;
  readonly atUs: number;
  readonly reason: string;
}

/** Scores misbehaviour per host. Memory is bounded because callers pass only cluster members. */
export class Reputation {
  readonly #quarantineAt: number;
  readonly #suspicions = new Map<string, Suspicion>();
  readonly #offences = new Map<string, string>();

  /**
   * `quarantineAt` is the suspicion score at which a host is quarantined. 0 disables quarantine.
   */
  constructor(quarantineAt: number) {
    this.#quarantineAt = quarantineAt;
  }

  suspect(host: string, reason: string, nowUs: number): void {
    const last = this.#suspicions.get(host);
    if (last !== undefined && nowUs - last.atUs < SUSPICION_MERGE_US) return;
    this.#suspicions.set(host, { score: decayedScore(last, nowUs) + 1, atUs: nowUs, reason });
  }

  convict(host: string, offence: string): void {
    this.#offences.set(host, offence);
  }

  /** The hosts that are suspected or convicted, sorted by name. */
  list(nowUs: number): readonly HostRepute[] {
    for (const [host, suspicion] of this.#suspicions) {
      if (decayedScore(suspicion, nowUs) < SUSPICION_SCORE_MIN) this.#suspicions.delete(host);
    }
    const hosts = new Set([...this.#suspicions.keys(), ...this.#offences.keys()]);
    return [...hosts].sort().map((host) => {
      const last = this.#suspicions.get(host);
      const suspicion = Math.round(decayedScore(last, nowUs) * 10) / 10;
      const convictedOf = this.#offences.get(host) ?? null;
      const isBad = convictedOf !== null || Math.round(suspicion) >= this.#quarantineAt;
      const isQuarantined = this.#quarantineAt > 0 && isBad;
      return { host, suspicion, suspectedOf: last?.reason ?? null, convictedOf, isQuarantined };
    });
  }
}

function decayedScore(suspicion: Suspicion | undefined, nowUs: number): number {
  if (suspicion === undefined) return 0;
  return suspicion.score * 0.5 ** ((nowUs - suspicion.atUs) / HALF_LIFE_US);
}

/**
 * Returns why this host wants PBFT, or null if Raft is enough. Only the configured trust and signed
 * evidence count. Suspicion is ignored because it varies with latency.
 */
export function reasonToDistrust(
  self: string,
  trust: 'all' | 'none',
  reputations: readonly HostRepute[],
): string | null {
  const convictedHost = reputations.find(({ convictedOf }) => convictedOf !== null);
  if (convictedHost !== undefined)
    return `${self} has proof of ${convictedHost.convictedOf} by ${convictedHost.host}`;
  return trust === 'none' ? `${self} has group.trust set to none` : null;
}
