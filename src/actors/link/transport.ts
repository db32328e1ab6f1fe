/** The listening sockets of one host. Each incoming connection goes to its peer's link. */

import type {
  BulkStream,
  BulkStreamEvent,
  ControlChannel,
  ControlListener,
  HostPort,
  RefusedConnections,
} from '../../ports/transport.ts';
import type { AdvertisedAddresses } from '../../protocols/link/handshake.ts';
import { unverifiedNodeIdOf } from '../../protocols/link/stream-join.ts';
import { type Completion, DwcpError, type Outcome } from '../../util/errors.ts';
import { formatAddress } from '../../util/input/address.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import { AddressAnnouncer } from './address-announcer.ts';
import type { LinkOptions } from './handshake-factory.ts';
import { linkActor } from './link-actor.ts';
import type { LinkMessage } from './messages.ts';
import { MigrationNetwork } from './migration-network.ts';
import type { LinksOptions, ListeningPorts, PeerOptions } from './options.ts';
import { StreamEventRelay } from './stream-event-relay.ts';
import { TrackingControlTransport } from './tracking-transport.ts';

export type TransportMessage =
  | { readonly type: 'listening'; readonly outcome: Outcome<ControlListener> }
  | { readonly type: 'channel'; readonly channel: ControlChannel }
  | { readonly type: 'stream'; readonly stream: BulkStream }
  | { readonly type: 'streamEvent'; readonly number: number; readonly event: BulkStreamEvent }
  | { readonly type: 'joinTimeout'; readonly number: number }
  /** A new peer, or a peer with a new address. */
  | { readonly type: 'addPeer'; readonly peer: PeerOptions }
  | { readonly type: 'removePeer'; readonly peer: string }
  /**
   * Closes the link to a host that was removed from the cluster. The close is delayed, so that the
   * host can still be told of its removal.
   */
  | { readonly type: 'dismiss'; readonly peer: string }
  /** Announces this host's address to the host at `address`, and completes with that host's id. */
  | {
      readonly type: 'call';
      readonly address: HostPort;
      readonly ownAddress: HostPort;
      readonly done: Completion<string>;
    };

const JOIN_TIMEOUT_US = 5_000_000;
/**
 * The most accepted bulk connections that have not yet said which peer they come from. It equals
 * the number of streams that one peer may dial at once.
 */
const UNIDENTIFIED_STREAMS_MAX = 512;
const REMOVED_PEER_CLOSE_DELAY_US = 2_000_000;
const MAILBOX_LIMIT = 1024;
const INCARNATION_BYTES = 16;

export function transportActor(options: LinksOptions): SpawnOptions<Transport, TransportMessage> {
  return {
    name: 'transport',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => {
      const transport = new Transport(options);
      transport.start(context);
      return transport;
    },
    behavior: receive,
    onStop: (transport) => transport.close(),
  };
}

export function advertisedAddressesOf(
  {
    controlListen,
    bulkListen,
    advertise = {},
  }: Pick<LinksOptions, 'controlListen' | 'bulkListen' | 'advertise'>,
  { controlPort, bulkPort }: ListeningPorts,
): AdvertisedAddresses {
  return {
    control: { host: advertise.host ?? controlListen.host, port: advertise.port ?? controlPort },
    bulk: { host: advertise.host ?? bulkListen.host, port: advertise.bulkPort ?? bulkPort },
  };
}

type Context = ActorContext<TransportMessage>;

class Transport {
  readonly #options: LinksOptions;
  readonly #control: TrackingControlTransport;
  readonly #links = new Map<string, ActorRef<LinkMessage>>();
  readonly #addressByPeer = new Map<string, string>();
  readonly #unidentifiedStreams = new Map<number, StreamEventRelay>();
  readonly #addressAnnouncer: AddressAnnouncer;
  #bulkPort = 0;
  /** Null until this host is listening. */
  #addresses: Pick<LinkOptions, 'advertised' | 'migrationNetwork'> | null = null;
  /** Peers that were added before this host was listening and had a port to announce. */
  readonly #pendingPeers: PeerOptions[] = [];
  #lastStreamNumber = 0;

  constructor(options: LinksOptions) {
    this.#control = new TrackingControlTransport(options.control);
    // Links dial through the same wrapper, so that it can close all sockets on shutdown.
    this.#options = { ...options, control: this.#control };
    this.#addressAnnouncer = new AddressAnnouncer(this.#options);
  }

  start(context: Context): void {
    const { bulkListen, control, controlListen, onListening } = this.#options;
    const listenOutcome = this.#bulkListener(context)(bulkListen);
    if (!listenOutcome.ok) {
      context.effect(() => onListening(listenOutcome));
      context.stop(context.self);
      return;
    }
    this.#bulkPort = listenOutcome.value.port;
    const done = context.completion<ControlListener>((outcome) => ({ type: 'listening', outcome }));
    const tellChannelAccepted = context.listener<ControlChannel>((channel) => {
      return { type: 'channel', channel };
    });
    const onChannel = (channel: ControlChannel): void => {
      if (tellChannelAccepted(channel) !== 'accepted') channel.close();
    };
    const onRefused = (refused: RefusedConnections): void => this.#log('control', refused);
    context.effect(() => control.listen(controlListen, onChannel, done, onRefused));
  }

  /** Returns a function that opens the data port at an address. */
  #bulkListener(context: Context): (address: HostPort) => Outcome<{ readonly port: number }> {
    const tell = context.listener<BulkStream>((stream) => ({ type: 'stream', stream }));
    const onStream = (stream: BulkStream): void => {
      if (tell(stream) !== 'accepted') stream.close();
    };
    return (address) =>
      this.#options.bulk.listen(address, onStream, (refused) => this.#log('bulk', refused));
  }

  #log(listener: string, { count, error }: RefusedConnections): void {
    const { code, errno, message } = error;
    this.#options.log?.({ listener, count, code, errno }, `refused: ${message}`);
  }

  close(): void {
    this.#control.close();
    for (const eventRelay of this.#unidentifiedStreams.values()) eventRelay.stream.close();
    this.#options.bulk.close();
  }

  receive(message: TransportMessage, context: Context): void {
    switch (message.type) {
      case 'listening':
        this.#onListening(message.outcome, context);
        return;
      case 'channel':
        return this.#onChannel(message.channel, context);
      case 'addPeer':
        return this.#addPeer(message.peer, context);
      case 'removePeer':
        return this.#removePeer(message.peer, context);
      case 'dismiss': {
        const { peer } = message;
        return context.setTimer(`part-${peer}`, context.nowUs() + REMOVED_PEER_CLOSE_DELAY_US, {
          type: 'removePeer',
          peer,
        });
      }
      case 'call': {
        const { address, ownAddress, done } = message;
        return context.effect(() => this.#addressAnnouncer.join(address, ownAddress, done));
      }
      case 'stream':
        this.#acceptStream(message.stream, context);
        return;
      case 'streamEvent':
        this.#routeStreamToLink(message.number, message.event, context);
        return;
      case 'joinTimeout':
        this.#unidentifiedStreams.get(message.number)?.stream.close();
        this.#unidentifiedStreams.delete(message.number);
        return;
    }
  }

  #onChannel(channel: ControlChannel, context: Context): void {
    const { nodeId, onUnlinkedPeerDial } = this.#options;
    // The host with the lower id dials the link, and here that is us. So this incoming connection
    // can only be the peer announcing its address (see `address-announcer.ts`).
    if (nodeId < channel.peer) return this.#addressAnnouncer.answer(channel);
    const onDemandPeer = this.#links.has(channel.peer)
      ? null
      : (onUnlinkedPeerDial?.(channel.peer) ?? null);
    if (onDemandPeer !== null) this.#addPeer(onDemandPeer, context);
    const link = this.#links.get(channel.peer);
    if (link === undefined) this.#addressAnnouncer.answer(channel);
    else if (link.tell({ type: 'accepted', channel }) !== 'accepted') channel.close();
  }

  #onListening(outcome: Outcome<ControlListener>, context: Context): void {
    const { onListening, peers, migrationNetwork, bulkListen } = this.#options;
    if (!outcome.ok) {
      context.effect(() => onListening(outcome));
      context.stop(context.self);
      return;
    }
    const ports = { controlPort: outcome.value.port, bulkPort: this.#bulkPort };
    this.#addresses = {
      advertised: advertisedAddressesOf(this.#options, ports),
      migrationNetwork: new MigrationNetwork(
        migrationNetwork,
        { ...bulkListen, port: this.#bulkPort },
        this.#bulkListener(context),
      ),
    };
    for (const peer of [...peers, ...this.#pendingPeers.splice(0)]) this.#addPeer(peer, context);
    context.effect(() => onListening({ ok: true, value: ports }));
  }

  #addPeer(peer: PeerOptions, context: Context): void {
    if (this.#addresses === null) return void this.#pendingPeers.push(peer);
    context.cancelTimer(`part-${peer.id}`);
    const address = formatAddress(peer.address);
    if (this.#addressByPeer.get(peer.id) === address) return;
    const link = this.#links.get(peer.id);
    if (link === undefined) {
      // A fresh random id makes this host look restarted to the peer, which then discards any
      // transfers that it kept from an earlier link.
      const incarnation = this.#options.random.bytes(INCARNATION_BYTES);
      const options = { links: this.#options, peer, incarnation, ...this.#addresses };
      this.#links.set(peer.id, context.spawn(linkActor(options)));
    } else if (link.tell({ type: 'moved', peer }) === 'accepted') {
      this.#options.log?.({ peer: peer.id }, `the address of ${peer.id} is now ${address}`);
    } else {
      return;
    }
    this.#addressByPeer.set(peer.id, address);
  }

  #removePeer(peer: string, context: Context): void {
    const link = this.#links.get(peer);
    if (link === undefined) return;
    this.#links.delete(peer);
    this.#addressByPeer.delete(peer);
    context.stop(link as ActorRef<never>);
    const error = new DwcpError(
      'ERR_DWCP_PEER_UNREACHABLE',
      `the link to "${peer}" was closed on purpose: this host no longer needs a direct connection to it`,
      { hint: 'Check with "dwcp host list" that the host is still in the cluster.' },
    );
    context.effect(() => void this.#options.report.tell({ type: 'linkDown', peer, error }));
  }

  #acceptStream(stream: BulkStream, context: Context): void {
    if (this.#unidentifiedStreams.size >= UNIDENTIFIED_STREAMS_MAX) {
      stream.close();
      return;
    }
    this.#lastStreamNumber += 1;
    const number = this.#lastStreamNumber;
    const tell = context.listener<BulkStreamEvent>((event) => {
      return { type: 'streamEvent', number, event };
    });
    this.#unidentifiedStreams.set(number, new StreamEventRelay(stream, tell));
    const atUs = context.nowUs() + JOIN_TIMEOUT_US;
    context.setTimer(`join-${number}`, atUs, { type: 'joinTimeout', number });
  }

  /** Hands a stream to the link of the peer that it names. That link then authenticates it. */
  #routeStreamToLink(number: number, event: BulkStreamEvent, context: Context): void {
    const eventRelay = this.#unidentifiedStreams.get(number);
    if (eventRelay === undefined || event.type === 'challenge') return;
    this.#unidentifiedStreams.delete(number);
    context.cancelTimer(`join-${number}`);
    if (event.type === 'closed') {
      eventRelay.stream.close();
      return;
    }
    const { message, challenge } = event;
    const link = this.#links.get(unverifiedNodeIdOf(message) ?? '');
    const result = link?.tell({ type: 'join', inbox: eventRelay, message, challenge });
    if (result !== 'accepted') eventRelay.stream.close();
  }
}
