/**
 * The address book of this host's peers: the configured ones, and the cluster's hosts at their
 * addresses in the log. Learned addresses are persisted, because a follower must reach a voter
 * before it can receive the log. A peer that has moved is dialled at its new address.
 */

import { z } from 'zod';
import type { PeerAddress } from '../../api.ts';
import type { GroupHost } from '../../ports/ownership/types.ts';
import type { Storage } from '../../ports/storage.ts';
import type { DialledAddress, HostPort } from '../../ports/transport.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { isSameAddress, isWildcardAddress } from '../../util/input/address.ts';
import { readJson } from '../../util/input/json.ts';
import { address as addressForm } from '../../util/input/schemas.ts';
import type { ActorRef } from '../host/system.ts';
import type { PeerOptions } from '../link/options.ts';
import type { TransportMessage } from '../link/transport.ts';
import { MOVED_PEERS_KEY, MovedPeers, type PeerMove, peerMoveSchema } from './moved-peers.ts';

const LEARNED_PEERS_KEY = 'peers/met';
/**
 * Clusters up to this size link every pair of hosts. In larger ones, this is also the most hosts
 * that one host forwards the replicated log to.
 */
const FULL_MESH_HOSTS_MAX = 32;

const storedPeerSchema = z.looseObject({ id: z.string(), host: z.string(), port: z.int() });

interface LearnedPeer extends PeerAddress {
  /** The peer was a voter or a learner when this host last received the log. */
  readonly isSeated?: boolean;
}

/** What this host had learned before it restarted. */
export interface StoredPeers {
  readonly learnedPeers: readonly LearnedPeer[];
  readonly moves: readonly PeerMove[];
}

export interface PeerAddressBookOptions extends StoredPeers {
  readonly self: string;
  readonly configured: readonly PeerAddress[];
  /** Overrides {@link FULL_MESH_HOSTS_MAX}, so that a simulation needs fewer hosts. */
  readonly meshHostsMax?: number | undefined;
  readonly storage: Storage;
  readonly linkOptionsFor: (peer: PeerAddress) => PeerOptions;
}

export class PeerAddressBook {
  readonly #options: PeerAddressBookOptions;
  readonly #learnedPeers: Map<string, LearnedPeer>;
  readonly #movedPeers: MovedPeers;
  /** The peers, other than configured ones, whose link is neither up nor being dialled. */
  readonly #undialledPeers: Set<string>;
  #listeningTransport: {
    readonly transport: ActorRef<TransportMessage>;
    readonly ownAddress: HostPort;
  } | null = null;

  constructor(options: PeerAddressBookOptions) {
    this.#options = options;
    this.#movedPeers = new MovedPeers(options.storage, options.moves);
    this.#learnedPeers = new Map(options.learnedPeers.map((peer) => [peer.id, peer]));
    for (const { id } of options.configured) this.#learnedPeers.delete(id);
    this.#undialledPeers = new Set(this.isLargeCluster ? this.#learnedPeers.keys() : []);
  }

  get meshHostsMax(): number {
    return this.#options.meshHostsMax ?? FULL_MESH_HOSTS_MAX;
  }

  /** In a large cluster, links to learned peers are opened only on demand. */
  get isLargeCluster(): boolean {
    const { configured } = this.#options;
    return (
      this.#learnedPeers.size > 0 &&
      1 + configured.length + this.#learnedPeers.size > this.meshHostsMax
    );
  }

  has(id: string): boolean {
    return this.#learnedPeers.has(id) || this.isConfigured(id);
  }

  isConfigured(id: string): boolean {
    return this.#options.configured.some((peer) => peer.id === id);
  }

  isLinkedOnDemand(id: string): boolean {
    return this.isLargeCluster && this.#learnedPeers.has(id);
  }

  isClosed(id: string): boolean {
    return this.#undialledPeers.has(id);
  }

  /** The peers whose link is up or being dialled. */
  opened(): readonly PeerAddress[] {
    return this.list().filter(({ id }) => !this.#undialledPeers.has(id));
  }

  consensusMembers(): readonly string[] {
    return [...this.#learnedPeers.values()].flatMap(({ id, isSeated }) =>
      isSeated === true ? [id] : [],
    );
  }

  /** All peers, with the configured ones first. */
  list(): readonly PeerAddress[] {
    const peers = [...this.#options.configured, ...this.#learnedPeers.values()];
    return peers.map((peer) => this.#movedPeers.current(peer));
  }

  /** This host's advertised address. Null until it is listening. */
  get own(): HostPort | null {
    return this.#listeningTransport?.ownAddress ?? null;
  }

  setTransport(transport: ActorRef<TransportMessage>, ownAddress: HostPort): void {
    this.#listeningTransport = { transport, ownAddress };
    for (const { id } of this.opened()) this.#addToTransport(id);
  }

  open(id: string): void {
    if (this.#undialledPeers.delete(id)) this.#addToTransport(id);
  }

  close(id: string): void {
    if (!this.isLinkedOnDemand(id)) return;
    this.#undialledPeers.add(id);
    this.#listeningTransport?.transport.tell({ type: 'removePeer', peer: id });
  }

  /**
   * A host without a link has dialled us. Returns the options for its link, or null if it is
   * unknown.
   */
  acceptDialFrom(id: string): PeerOptions | null {
    const peer = this.#learnedPeers.get(id);
    this.#undialledPeers.delete(id);
    return peer === undefined ? null : this.#linkOptionsOf(peer);
  }

  /** Notes the address at which a host was reached or wants to be, and opens the link to it. */
  learnPeerAndOpenLink(id: string, address: HostPort): void {
    if (this.has(id)) this.followPeer(id, address);
    else if (this.#recordAddress({ id, host: address.host, port: address.port })) this.#store();
    this.open(id);
  }

  /** Takes an operator's word for a peer's address. Without a port, that stays as it is. */
  setAddress(id: string, address: DialledAddress, done: Completion<void>): void {
    const peer = this.#recordOf(id);
    if (peer === undefined) return done(failed(unknownPeerError(id, this.#options.self)));
    const { host, port = this.#movedPeers.current(peer).port } = address;
    this.#movedPeers.set(peer, { host, port }, done);
    this.#undialledPeers.delete(id);
    this.#addToTransport(id);
  }

  /**
   * A configured address that the peer has never stated itself is the operator's choice of a path,
   * such as a tunnel or a DNS name, and stays. So a configured peer's agreement is stored too.
   */
  followPeer(id: string, address: HostPort): void {
    const peer = this.#recordOf(id);
    if (peer === undefined) return;
    const isFollowed = !this.isConfigured(peer.id) || this.#movedPeers.has(peer);
    const isCurrent = isSameAddress(this.#movedPeers.current(peer), address);
    const [hasMoved, agrees] = [isFollowed && !isCurrent, !isFollowed && isCurrent];
    if (hasMoved || agrees) this.#movedPeers.set(peer, address, () => {});
    if (hasMoved) this.#addToTransport(peer.id);
  }

  /** The address of a peer that has moved, unless the configuration or the log has it too. */
  newAddressOf(id: string): HostPort | null {
    const peer = this.#recordOf(id);
    const current = peer && this.#movedPeers.current(peer);
    return current && current !== peer ? { host: current.host, port: current.port } : null;
  }

  /** The peer as the configuration or the log has it. */
  #recordOf(id: string): PeerAddress | undefined {
    return this.#learnedPeers.get(id) ?? this.#options.configured.find((peer) => peer.id === id);
  }

  #linkOptionsOf(peer: PeerAddress): PeerOptions {
    return this.#options.linkOptionsFor(this.#movedPeers.current(peer));
  }

  /**
   * Updates the stored peer addresses from the cluster's host list, and forgets removed hosts. A list
   * that is not current yet may have older addresses than those that were stored.
   */
  updateHosts(
    hosts: readonly GroupHost[],
    isCurrent: boolean,
    wasDismissed: (host: string) => boolean,
  ): void {
    const storedIds = new Set(isCurrent ? [] : this.#options.learnedPeers.map(({ id }) => id));
    const changedHosts = hosts.filter(({ host: id, address, role }) => {
      // The log has an empty address for a host that has not announced one.
      const [logged, known] = [addressForm.safeParse(address).data, this.#learnedPeers.get(id)];
      const knownAddress = storedIds.has(id) ? (known ?? logged) : (logged ?? known);
      return (
        knownAddress !== undefined &&
        this.#recordAddress({
          id,
          host: knownAddress.host,
          port: knownAddress.port,
          isSeated: role !== 'none',
        })
      );
    });
    for (const id of [...this.#learnedPeers.keys()].filter(wasDismissed)) this.forget(id);
    if (!this.isLargeCluster) for (const id of [...this.#undialledPeers]) this.open(id);
    if (changedHosts.length > 0) this.#store();
  }

  forget(id: string): void {
    this.#learnedPeers.delete(id);
    this.#movedPeers.delete(id);
    this.#undialledPeers.delete(id);
    this.#listeningTransport?.transport.tell({ type: 'dismiss', peer: id });
    this.#store();
  }

  /**
   * Stores a peer's address, and returns true if anything changed. Never overrides an address from
   * the configuration.
   */
  #recordAddress(peer: LearnedPeer): boolean {
    const { id, host, port, isSeated } = peer;
    const knownPeer = this.#learnedPeers.get(id);
    if (id === this.#options.self || this.isConfigured(id)) return false;
    if (knownPeer?.host === host && knownPeer.port === port && knownPeer.isSeated === isSeated)
      return false;
    this.#learnedPeers.set(id, peer);
    if (knownPeer === undefined) this.#undialledPeers.add(id);
    else if (!isSameAddress(knownPeer, peer)) this.#movedPeers.delete(id);
    this.#addToTransport(id);
    return true;
  }

  /** Does nothing for a link that is closed. */
  #addToTransport(id: string): void {
    const peer = this.#recordOf(id);
    if (peer === undefined || this.#undialledPeers.has(id)) return;
    this.#listeningTransport?.transport.tell({ type: 'addPeer', peer: this.#linkOptionsOf(peer) });
  }

  /**
   * Announces this host to the host at `address`. Completes with that host's id once the two are
   * peers.
   */
  call(address: HostPort, done: Completion<string>): void {
    const links = this.#listeningTransport;
    if (links === null || isWildcardAddress(links.ownAddress.host))
      return done(failed(noReachableAddressError(links?.ownAddress)));
    const onAnnounced: Completion<string> = (outcome) => {
      if (outcome.ok) this.learnPeerAndOpenLink(outcome.value, address);
      done(outcome);
    };
    const tellResult = links.transport.tell({
      type: 'call',
      address,
      ownAddress: links.ownAddress,
      done: onAnnounced,
    });
    if (tellResult !== 'accepted')
      done(
        failed(
          new DwcpError('ERR_DWCP_CLOSED', 'the agent was stopped', {
            hint: 'Start the agent again, then repeat the request.',
          }),
        ),
      );
  }

  #store(): void {
    const bytes = new TextEncoder().encode(JSON.stringify([...this.#learnedPeers.values()]));
    // A lost write is harmless: after a restart, addresses are learned again from the replicated
    // log or when a peer announces itself.
    this.#options.storage.put(LEARNED_PEERS_KEY, bytes, () => {});
  }
}

export function readStoredPeers(storage: Storage, done: Completion<StoredPeers>): void {
  storage.list('peers/', (listing) => {
    if (!listing.ok) return done(listing);
    const read = <T>(key: string, schema: z.ZodType<T>): readonly T[] => {
      const record = listing.value.find((each) => each.key === key);
      const list = record && readJson(record.value);
      return Array.isArray(list) ? list.flatMap((each) => schema.safeParse(each).data ?? []) : [];
    };
    const learnedPeers = read(LEARNED_PEERS_KEY, storedPeerSchema);
    done(succeeded({ learnedPeers, moves: read(MOVED_PEERS_KEY, peerMoveSchema) }));
  });
}

function unknownPeerError(id: string, self: string): DwcpError {
  const hint =
    id === self
      ? "A host's own address is listen or advertise in its configuration."
      : '"dwcp host list" has the names of the hosts.';
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `"${id}" is not a peer of "${self}"`, { hint });
}

function noReachableAddressError(ownAddress: HostPort | undefined): DwcpError {
  const what = `this host listens on ${ownAddress?.host ?? 'nothing yet'}, which is not an address that other hosts can connect to`;
  return new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: 'Set advertise or listen to an address that the other hosts can reach, and restart the agent.',
  });
}
