/**
 * One host's opinion of the others. Suspicion comes from silence, slowness and unreadable messages. Suspicion
 * proves nothing, fades, and is told to no other host. A conviction comes from evidence, and stays.
 */
import type { HostRepute } from '../../ports/group/group.ts';

const HALF_LIFE_US = 600_000_000;
/** Suspicions within this time have one cause, and count once. */
const ONE_CAUSE_US = 1_000_000;
const FORGOTTEN_BELOW = 0.1;

interface Suspicion {
  readonly score: number;
  readonly atUs: number;
  readonly reason: string;
}

/** Bounded by the hosts of the group: the caller names no others. */
export class Reputation {
  readonly #quarantineAt: number;
  readonly #suspicions = new Map<string, Suspicion>();
  readonly #offences = new Map<string, string>();

  /** `quarantineAt` is a number of fresh suspicions; with 0 no host is ever in quarantine. */
  constructor(quarantineAt: number) {
    this.#quarantineAt = quarantineAt;
  }

  suspect(host: string, reason: string, nowUs: number): void {
    const last = this.#suspicions.get(host);
    if (last !== undefined && nowUs - last.atUs < ONE_CAUSE_US) return;
    this.#suspicions.set(host, { score: faded(last, nowUs) + 1, atUs: nowUs, reason });
  }

  convict(host: string, offence: string): void {
    this.#offences.set(host, offence);
  }

  /** The hosts against which anything speaks, by name. */
  list(nowUs: number): readonly HostRepute[] {
    for (const [host, suspicion] of this.#suspicions) {
      if (faded(suspicion, nowUs) < FORGOTTEN_BELOW) this.#suspicions.delete(host);
    }
    const hosts = new Set([...this.#suspicions.keys(), ...this.#offences.keys()]);
    return [...hosts].sort().map((host) => {
      const last = this.#suspicions.get(host);
      const suspicion = Math.round(faded(last, nowUs) * 10) / 10;
      const convictedOf = this.#offences.get(host) ?? null;
      const isBad = convictedOf !== null || Math.round(suspicion) >= this.#quarantineAt;
      const isQuarantined = this.#quarantineAt > 0 && isBad;
      return { host, suspicion, suspectedOf: last?.reason ?? null, convictedOf, isQuarantined };
    });
  }
}

function faded(suspicion: Suspicion | undefined, nowUs: number): number {
  if (suspicion === undefined) return 0;
  return suspicion.score * 0.5 ** ((nowUs - suspicion.atUs) / HALF_LIFE_US);
}

/**
 * The rule over declared trust and evidence: why this host wants PBFT, or null where Raft will do. Suspicion has no say,
 * since it follows latency.
 */
export function reasonToDistrust(
  self: string,
  trust: 'all' | 'none',
  reputes: readonly HostRepute[],
): string | null {
  const liar = reputes.find(({ convictedOf }) => convictedOf !== null);
  if (liar !== undefined) return `${self} has proof of ${liar.convictedOf} by ${liar.host}`;
  return trust === 'none' ? `${self} has group.trust set to none` : null;
}
