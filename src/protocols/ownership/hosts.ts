/**
 * The cluster's membership, as part of the replicated state: each host's name, its number in the
 * consensus engine, and whether it votes. The engine's own configuration follows this table, never
 * the other way round.
 *
 * A host joins with the role `none`, and may then become a
 * `learner` and a `voter`. `dismiss` removes a host whatever its role.
 */

import type {
  EraProposal,
  GroupHost,
  HostCommand,
  OwnershipRefusal,
} from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { readRoleChange, writeRoleChange } from './codec.ts';

/**
 * Recently removed hosts are remembered, because the consensus engine must reach them until its own
 * configuration has dropped them.
 */
const DISMISSED_HOSTS_KEPT_MAX = 64;

/** Numbers the initial voters from 1, in the order of their names (by UTF-16 code units). */
export function initialVoterNumbers(initialVoters: readonly string[]): ReadonlyMap<string, number> {
  const sorted = [...initialVoters].sort((a, b) => (a < b ? -1 : 1));
  return new Map(sorted.map((host, at) => [host, at + 1]));
}

function newVoterRecord(host: string, number: number): GroupHost {
  return { host, number, address: '', role: 'voter', replaces: null };
}

export class HostTable {
  #initialVoters: readonly string[];
  readonly #hostsMax: number;
  #hosts = new Map<string, GroupHost>();
  #dismissedHosts: readonly (readonly [host: string, number: number])[] = [];
  #nextHostNumber = 1;
  /** True if nothing has changed since bootstrap, so that snapshots can omit the table. */
  #isInInitialState = true;
  #changeCount = 0;

  constructor(initialVoters: readonly string[], hostsMax: number) {
    this.#initialVoters = initialVoters;
    this.#hostsMax = hostsMax;
    this.resetToInitialVoters();
  }

  /** A counter that increases with every change to the membership table. */
  get version(): number {
    return this.#changeCount;
  }

  get initialVoters(): readonly string[] {
    return this.#initialVoters;
  }

  get isInInitialState(): boolean {
    return this.#isInInitialState;
  }

  /** If no initial voters were configured, every host counts as a member. */
  has(host: string): boolean {
    return this.#initialVoters.length === 0 || this.#hosts.has(host);
  }

  get(host: string): GroupHost | null {
    return this.#hosts.get(host) ?? null;
  }

  /** True for a host that was recently removed from the cluster. */
  wasDismissed(host: string): boolean {
    return !this.#hosts.has(host) && this.#dismissedHosts.some(([name]) => name === host);
  }

  /** Sorted by name. */
  list(): readonly GroupHost[] {
    return [...this.#hosts.values()].sort((a, b) => (a.host < b.host ? -1 : 1));
  }

  /** The names of the voting hosts, sorted. */
  voters(): readonly string[] {
    return this.list().flatMap(({ host, role }) => (role === 'voter' ? host : []));
  }

  /** The host with this number, even if recently dismissed. Null for an unknown number. */
  hostOf(number: number): string | null {
    for (const { host, number: hostNumber } of this.#hosts.values())
      if (hostNumber === number) return host;
    return this.#dismissedHosts.find(([, hostNumber]) => hostNumber === number)?.[0] ?? null;
  }

  hostNumberOf(host: string): number | null {
    const dismissedHostEntry = this.#dismissedHosts.findLast(([name]) => name === host);
    return this.#hosts.get(host)?.number ?? dismissedHostEntry?.[1] ?? null;
  }

  /**
   * Returns null if the command took effect, now or earlier. `isHostInUse` says whether a host owns
   * a VM or is a migration's destination.
   */
  apply(command: HostCommand, isHostInUse: (host: string) => boolean): OwnershipRefusal | null {
    switch (command.type) {
      case 'join':
        return this.#join(command.host);
      case 'locate':
        return this.#setAddress(command);
      case 'setRole':
        return this.#setRole(command, isHostInUse);
      case 'dismiss':
        return this.#dismiss(command, isHostInUse);
    }
  }

  /**
   * Applies a membership change that the PBFT voters agreed on, when the cluster switches to a new
   * log. A new voter need not catch up as a learner first, because all voters begin that log with
   * the same state.
   */
  applyVoterChange({ adds, removes }: EraProposal): void {
    if (adds !== null) {
      this.#join(adds);
      const added = this.get(adds);
      if (added !== null) this.#set({ ...added, role: 'voter' });
    }
    if (removes !== null) this.#remove(removes.host);
  }

  /** For a forced recovery: only these hosts vote from now on. */
  restrictVotersTo(voters: readonly string[]): void {
    for (const hostRecord of this.list()) {
      this.#set({
        ...hostRecord,
        role: voters.includes(hostRecord.host) ? 'voter' : 'none',
        replaces: null,
      });
    }
  }

  /** Makes the host a member if it is none, even beyond the limit, which a forced recovery ignores. */
  admit(host: string): void {
    if (this.#hosts.has(host)) return;
    this.#set({ ...newVoterRecord(host, this.#nextHostNumber), role: 'none' });
    this.#nextHostNumber += 1;
  }

  #join(host: string): OwnershipRefusal | null {
    if (!this.#hosts.has(host) && this.#hosts.size >= this.#hostsMax) return 'full';
    this.admit(host);
    return null;
  }

  #setAddress({ host, address }: HostCommand & { type: 'locate' }): OwnershipRefusal | null {
    const hostRecord = this.#hosts.get(host);
    if (hostRecord === undefined) return 'unknownHost';
    if (hostRecord.address !== address) this.#set({ ...hostRecord, address });
    return null;
  }

  #setRole(
    { host, role, replaces }: HostCommand & { type: 'setRole' },
    isHostInUse: (host: string) => boolean,
  ): OwnershipRefusal | null {
    const hostRecord = this.#hosts.get(host);
    if (hostRecord === undefined) return 'unknownHost';
    if (hostRecord.role === role || hostRecord.role === 'voter') {
      return role === 'none' && hostRecord.role === 'voter' ? 'otherSeat' : null;
    }
    if (role === 'voter') return this.#promoteToVoter(hostRecord, isHostInUse);
    if (replaces !== null && this.#hosts.get(replaces.host)?.role !== 'voter') return 'unknownHost';
    this.#set({ ...hostRecord, role, replaces: role === 'learner' ? replaces : null });
    return null;
  }

  /**
   * Promotes a learner. The voter that it replaces is removed in the same entry, so that exactly
   * one of the two votes at any time.
   */
  #promoteToVoter(
    host: GroupHost,
    isHostInUse: (host: string) => boolean,
  ): OwnershipRefusal | null {
    if (host.role !== 'learner') return 'otherSeat';
    const { replaces } = host;
    if (replaces !== null && this.#hosts.has(replaces.host)) {
      if (!replaces.isFenced && isHostInUse(replaces.host)) return 'hostInUse';
      this.#remove(replaces.host);
    }
    this.#set({ ...host, role: 'voter', replaces: null });
    return null;
  }

  #dismiss(
    { host, isFenced }: HostCommand & { type: 'dismiss' },
    isHostInUse: (host: string) => boolean,
  ): OwnershipRefusal | null {
    const hostRecord = this.#hosts.get(host);
    if (hostRecord === undefined) return null;
    if (hostRecord.role === 'voter' && this.voters().length === 1) return 'lastVoter';
    if (!isFenced && isHostInUse(host)) return 'hostInUse';
    this.#remove(host);
    return null;
  }

  #set(host: GroupHost): void {
    this.#markChanged();
    this.#hosts.set(host.host, host);
  }

  #remove(host: string): void {
    const number = this.#hosts.get(host)?.number;
    if (number === undefined) return;
    this.#markChanged();
    this.#hosts.delete(host);
    this.#dismissedHosts = [...this.#dismissedHosts, [host, number] as const].slice(
      -DISMISSED_HOSTS_KEPT_MAX,
    );
  }

  #markChanged(): void {
    this.#isInInitialState = false;
    this.#changeCount += 1;
  }

  /** Sets the initial voters on a host that learns them only after it started. */
  bootstrapWith(initialVoters: readonly string[]): void {
    this.#initialVoters = initialVoters;
    this.resetToInitialVoters();
  }

  /** Resets the table to the initial voters. */
  resetToInitialVoters(): void {
    const numbers = initialVoterNumbers(this.#initialVoters);
    this.#hosts = new Map(
      [...numbers].map(([host, number]) => [host, newVoterRecord(host, number)]),
    );
    this.#dismissedHosts = [];
    this.#nextHostNumber = this.#initialVoters.length + 1;
    this.#isInInitialState = true;
    this.#changeCount += 1;
  }

  write(writer: ByteWriter): void {
    const hosts = this.list();
    writer.number(this.#nextHostNumber).number(hosts.length);
    for (const { host, number, address, role, replaces } of hosts) {
      writeRoleChange(writer.name(host).number(number).name(address), role, replaces);
    }
    writer.byte(this.#dismissedHosts.length);
    for (const [host, number] of this.#dismissedHosts) writer.name(host).number(number);
  }

  read(reader: ByteReader): void {
    this.#markChanged();
    this.#hosts = new Map();
    this.#nextHostNumber = reader.number();
    for (let remaining = reader.number(); remaining > 0 && !reader.isDamaged; remaining -= 1) {
      const [host, number, address] = [reader.name(), reader.number(), reader.name()];
      this.#hosts.set(host, { host, number, address, ...readRoleChange(reader) });
    }
    this.#dismissedHosts = Array.from({ length: reader.byte() }, () => {
      return [reader.name(), reader.number()] as const;
    });
  }
}
