/**
 * Expires peers that contacted this host but never joined the cluster, such as a host that died
 * while joining.
 */
import { wasAbsentFromRecovery } from '../../protocols/ownership/recovery-record.ts';
import type { LinkNeedsDependencies } from './link-needs.ts';

/** How long to remember a silent peer that is not a member. Well above the `host join` timeout. */
const FORGET_PEER_AFTER_US = 60_000_000;

export class NonMemberPeerExpiry {
  readonly #dependencies: LinkNeedsDependencies;
  /** When each of these peers was first seen without a link. */
  #unlinkedSinceUs = new Map<string, number>();

  constructor(dependencies: LinkNeedsDependencies) {
    this.#dependencies = dependencies;
  }

  /**
   * Returns the non-member peers that have been silent too long and should be forgotten. Returns
   * none while this host is cut off from the log, because its member list may then be out of date.
   */
  peersToForget(nowUs: number): readonly string[] {
    const { self, log, peers, view } = this.#dependencies;
    const { hosts } = log.machine;
    const knownPeers = hosts.get(self) !== null && log.group().leader !== null ? peers.list() : [];
    const unlinkedNonMembers = knownPeers.filter(
      ({ id }) =>
        hosts.get(id) === null &&
        !view.links.has(id) &&
        !peers.isConfigured(id) &&
        !wasAbsentFromRecovery(log.machine, id),
    );
    this.#unlinkedSinceUs = new Map(
      unlinkedNonMembers.map(({ id }) => [id, this.#unlinkedSinceUs.get(id) ?? nowUs]),
    );
    return [...this.#unlinkedSinceUs].flatMap(([id, sinceUs]) =>
      nowUs - sinceUs >= FORGET_PEER_AFTER_US ? [id] : [],
    );
  }
}
