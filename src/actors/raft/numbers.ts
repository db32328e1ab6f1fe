/**
 * Maps Raft replica numbers to host names. The replicated host table is only as recent as the last
 * applied entry, so a host that was offline may not know a new member. Its peers therefore send it
 * their numbers too. A number is never reused for another host.
 */
import type { dwcp } from '#wire';
import { type HostTable, initialVoterNumbers } from '../../protocols/ownership/hosts.ts';
import { replicaActorPath } from './wire.ts';

const REPORTED_HOSTS_MAX = 1024;

export class ReplicaNumbers {
  readonly #initialVoterNumbers: ReadonlyMap<string, number>;
  readonly #hosts: HostTable | null;
  /** The host names that peers reported, by number. */
  readonly #reportedHostByNumber = new Map<number, string>();

  /**
   * `hosts` is the replicated table of the cluster's hosts. If it is null, the membership is fixed
   * to `members`.
   */
  constructor(members: readonly string[], hosts: HostTable | null) {
    this.#initialVoterNumbers = initialVoterNumbers(members);
    this.#hosts = hosts;
  }

  /** The host's latest number. A host that left and rejoined has a new one. */
  idOf(host: string): number | undefined {
    let newest = this.#hosts?.hostNumberOf(host) ?? this.#initialVoterNumbers.get(host);
    for (const [id, name] of this.#reportedHostByNumber)
      if (name === host && id > (newest ?? 0)) newest = id;
    return newest;
  }

  hostOf(id: number): string | null {
    const knownHost = this.#hosts?.hostOf(id) ?? this.#reportedHostByNumber.get(id);
    if (knownHost !== undefined) return knownHost;
    for (const [host, memberId] of this.#initialVoterNumbers) if (memberId === id) return host;
    return null;
  }

  /**
   * Whether replica `id` is a voter or a learner. Raft messages from any other host are refused.
   */
  isVoterOrLearner(id: number): boolean {
    if (this.#hosts === null || this.#reportedHostByNumber.has(id)) return true;
    const host = this.#hosts.hostOf(id);
    return host !== null && this.#hosts.get(host)?.role !== 'none';
  }

  /**
   * Records the voters and learners that a peer named. The host table may lack one, or list it as
   * the host without a vote that it was before this host went offline. It may be the leader now.
   */
  recordReportedHosts(hosts: readonly dwcp.RaftHost[]): void {
    for (const { host, number: id } of hosts) {
      if (
        !host ||
        !Number.isSafeInteger(id) ||
        this.#reportedHostByNumber.size >= REPORTED_HOSTS_MAX
      )
        continue;
      const registeredHost = this.#hosts?.hostOf(id) ?? null;
      if (registeredHost === null || (registeredHost === host && !this.isVoterOrLearner(id)))
        this.#reportedHostByNumber.set(id, host);
    }
  }

  members(): readonly string[] {
    const hosts = this.#hosts?.list() ?? [];
    return hosts.filter(({ role }) => role !== 'none').map(({ host }) => host);
  }

  /**
   * A message with the numbers of all voters and learners. Null while the cluster has only its
   * initial hosts, which every replica knows.
   */
  buildHostsMessage(group: string, appliedIndex: number): dwcp.IEnvelope | null {
    const table = this.#hosts;
    if (table === null || table.isInInitialState) return null;
    const hosts = table.list().filter(({ role }) => role !== 'none');
    const path = replicaActorPath(group);
    return { from: path, to: path, raftHosts: { group, appliedIndex, hosts } };
  }
}
