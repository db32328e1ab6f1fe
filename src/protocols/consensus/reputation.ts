/**
 * Tracks this host's view of its peers' behaviour. Silence, slowness and malformed messages raise a
 * suspicion score, which proves nothing, decays over time and is never shared. A conviction is
 * based on signed evidence and is permanent.
 */
import type { HostRepute } from '../../ports/group/group.ts';

const SUSPICION_HALF_LIFE_US = 600_000_000;
/** Suspicions within this interval are assumed to share a cause, and count once. */
const SUSPICION_MERGE_WINDOW_US = 1_000_000;
const SUSPICION_SCORE_MIN = 0.1;

interface Suspicion {
  readonly score: number;
  readonly atUs: number;
  readonly reason: string;
}

/** Scores misbehaviour per host. Memory is bounded because callers pass only cluster members. */
export class Reputation {
  readonly #quarantineThreshold: number;
  readonly #suspicions = new Map<string, Suspicion>();
  readonly #provenOffenceByHost = new Map<string, string>();

  /**
   * `quarantineThreshold` is the suspicion score at which a host is quarantined. 0 disables
   * quarantine.
   */
  constructor(quarantineThreshold: number) {
    this.#quarantineThreshold = quarantineThreshold;
  }

  recordSuspicion(host: string, reason: string, nowUs: number): void {
    const lastSuspicion = this.#suspicions.get(host);
    if (lastSuspicion !== undefined && nowUs - lastSuspicion.atUs < SUSPICION_MERGE_WINDOW_US)
      return;
    this.#suspicions.set(host, {
      score: decayedScore(lastSuspicion, nowUs) + 1,
      atUs: nowUs,
      reason,
    });
  }

  recordProvenOffence(host: string, offence: string): void {
    this.#provenOffenceByHost.set(host, offence);
  }

  /** The hosts that are suspected or convicted, sorted by name. */
  list(nowUs: number): readonly HostRepute[] {
    for (const [host, suspicion] of this.#suspicions) {
      if (decayedScore(suspicion, nowUs) < SUSPICION_SCORE_MIN) this.#suspicions.delete(host);
    }
    const hosts = new Set([...this.#suspicions.keys(), ...this.#provenOffenceByHost.keys()]);
    return [...hosts].sort().map((host) => {
      const lastSuspicion = this.#suspicions.get(host);
      const suspicion = Math.round(decayedScore(lastSuspicion, nowUs) * 10) / 10;
      const convictedOf = this.#provenOffenceByHost.get(host) ?? null;
      const deservesQuarantine =
        convictedOf !== null || Math.round(suspicion) >= this.#quarantineThreshold;
      const isQuarantined = this.#quarantineThreshold > 0 && deservesQuarantine;
      return {
        host,
        suspicion,
        suspectedOf: lastSuspicion?.reason ?? null,
        convictedOf,
        isQuarantined,
      };
    });
  }
}

function decayedScore(suspicion: Suspicion | undefined, nowUs: number): number {
  if (suspicion === undefined) return 0;
  return suspicion.score * 0.5 ** ((nowUs - suspicion.atUs) / SUSPICION_HALF_LIFE_US);
}

/**
 * Returns why this host wants PBFT, or null if Raft is enough. Only the configured trust and signed
 * evidence count. Suspicion is ignored because it varies with latency.
 */
export function reasonToPreferPbft(
  self: string,
  trust: 'all' | 'none',
  reputations: readonly HostRepute[],
): string | null {
  const convictedHost = reputations.find(({ convictedOf }) => convictedOf !== null);
  if (convictedHost !== undefined)
    return `${self} has proof of ${convictedHost.convictedOf} by ${convictedHost.host}`;
  return trust === 'none' ? `${self} has group.trust set to none` : null;
}
