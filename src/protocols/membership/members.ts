/** This host's SWIM member table: the health and incarnation of each host. */
import { hashNameAndCount } from './name-hash.ts';
import type { Suspicion } from './suspicion.ts';
import type { Health, MemberUpdate } from './types.ts';

export interface Member {
  readonly health: Health;
  readonly incarnation: number;
  readonly proof: MemberUpdate['proof'];
  readonly suspicion: Suspicion | null;
}

const HEALTH_PRECEDENCE: Readonly<Record<Health, number>> = { alive: 0, suspect: 1, dead: 2 };
/** A member that we have no update about counts as alive, because it was alive when it joined. */
const DEFAULT_MEMBER: Member = { health: 'alive', incarnation: 0, proof: null, suspicion: null };

export class MemberTable {
  /** Open suspicions, by suspected host. */
  readonly suspicions: Map<string, Suspicion> = new Map();
  readonly #members = new Map<string, Member>();
  #digest = 0;

  /**
   * An order-independent checksum of the member table, used to detect differences between hosts.
   * Suspicions are excluded because they are transient.
   */
  get digest(): number {
    return this.#digest;
  }

  get(host: string): Member {
    return this.#members.get(host) ?? DEFAULT_MEMBER;
  }

  isDead(host: string): boolean {
    return this.get(host).health === 'dead';
  }

  /** Whether the update overrides what we know, by SWIM's precedence rules. */
  isNewer({ member, health, incarnation }: MemberUpdate): boolean {
    const existingMember = this.get(member);
    if (incarnation !== existingMember.incarnation) return incarnation > existingMember.incarnation;
    return HEALTH_PRECEDENCE[health] > HEALTH_PRECEDENCE[existingMember.health];
  }

  set(host: string, member: Member): void {
    this.#digest =
      (this.#digest - memberChecksum(host, this.get(host)) + memberChecksum(host, member)) | 0;
    this.#members.set(host, member);
    if (member.suspicion === null) this.suspicions.delete(host);
    else this.suspicions.set(host, member.suspicion);
  }

  retainHosts(hosts: ReadonlySet<string>): void {
    for (const host of [...this.#members.keys()]) {
      if (hosts.has(host)) continue;
      this.set(host, DEFAULT_MEMBER);
      this.#members.delete(host);
    }
  }

  /** The whole table as a list of updates, for a full state exchange. */
  statements(): readonly MemberUpdate[] {
    return [...this.#members].map(([member, { health, incarnation, proof }]) => {
      // Suspicions are left out here. They are gossiped separately, together with their accuser.
      return { member, health: health === 'dead' ? health : 'alive', incarnation, proof };
    });
  }
}

function memberChecksum(host: string, { health, incarnation }: Member): number {
  if (incarnation === 0 && health !== 'dead') return 0;
  const hash = hashNameAndCount(host, incarnation);
  return health === 'dead' ? ~hash : hash;
}
