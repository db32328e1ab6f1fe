/**
 * The relay's core. Tracks the connections that are relayed between this host and its peers.
 *
 *   here   accepted -> receive, open ->            opened -> send ... ended, ended -> close
 *   there              dial -> connected -> receive, send, opened
 *
 * A connection survives a link outage: data in flight waits for the link to return, and the
 * programs at both ends only notice a pause. While the link is down, a new connection is refused at
 * once, unless others to that peer exist, since it may be the memory stream that follows a disk
 * copy.
 */
import type { RelayStage } from '../../ports/local-sockets.ts';
import type { ConnectionRef, RelayEffect, RelayInput, RelayMessage, Route } from './types.ts';

/** The limit on connections, across all peers. */
export const CONNECTIONS_MAX = 256;

interface Connection extends ConnectionRef, Route {
  readonly isLocallyInitiated: boolean;
  state: 'opening' | 'dialling' | 'open';
  sentAll: boolean;
  peerSentAll: boolean;
}

export class RelayCore {
  readonly #connections = new Map<string, Connection>();
  readonly #linkedPeers = new Set<string>();
  readonly #isTargetAllowed: (target: string) => boolean;

  /** `isTargetAllowed` tells whether peers may ask this host to connect to `target`. */
  constructor(isTargetAllowed: (target: string) => boolean) {
    this.#isTargetAllowed = isTargetAllowed;
  }

  get size(): number {
    return this.#connections.size;
  }

  step(input: RelayInput): readonly RelayEffect[] {
    switch (input.type) {
      case 'linkUp':
        return this.#onLinkUp(input.peer, input.peerRestarted);
      case 'linkDown':
        return this.#linkedPeers.delete(input.peer) ? [{ type: 'timeCut', peer: input.peer }] : [];
      case 'received':
        return this.#onMessage(input.peer, input.message);
      case 'accepted':
        return this.#onLocalAccept(input);
      case 'dialled':
        return this.#onDialResult(input, input.error);
      case 'sentAll':
        return this.#onLocalSentAll(input);
      case 'broke':
        return this.#end(input, input.reason, true);
      case 'handshakeDue':
        if (!this.#mayKeepVmPaused(input, input.stages)) return [];
        return this.#end(input, `the program on ${input.peer} did not answer in time`, true);
      case 'cutDue':
        if (this.#linkedPeers.has(input.peer)) return [];
        return this.#endConnectionsWith(
          input.peer,
          `the link to ${input.peer} stayed down too long`,
        );
      case 'stopping':
        return [...this.#connections.values()].flatMap((each) =>
          this.#end(each, 'a relay was stopped', true),
        );
    }
  }

  /**
   * Whether this connection may be keeping a VM paused. QEMU pauses the VM until the NBD handshake
   * of a disk copy ends. A connection without any data may be such a handshake too, because an NBD
   * client sends nothing until the server greets it.
   */
  #mayKeepVmPaused(connectionRef: ConnectionRef, stages: ReadonlyMap<string, RelayStage>): boolean {
    const stage = stages.get(keyOf(connectionRef));
    if (stage !== 'silent') return stage === 'handshake';
    // A silent connection is harmless if another one to the same address already carries the
    // migration stream. It is then post-copy's second channel, which is idle until a page fault.
    const target = this.#connections.get(keyOf(connectionRef))?.target;
    return !this.#connectionsWith(connectionRef.peer).some(
      (other) =>
        other.isLocallyInitiated &&
        other.target === target &&
        stages.get(keyOf(other)) === 'stream',
    );
  }

  #onLinkUp(peer: string, peerRestarted: boolean): RelayEffect[] {
    this.#linkedPeers.add(peer);
    if (peerRestarted) return this.#endConnectionsWith(peer, `the relay on ${peer} was restarted`);
    const liveConnections = this.#connectionsWith(peer);
    const effects: RelayEffect[] = [
      sendToPeer(peer, { type: 'held', connections: liveConnections.map(connectionNumberOf) }),
    ];
    for (const { connection, state, target, isEncoded, sentAll } of liveConnections) {
      // Resend the messages that may have been lost in the outage.
      if (state === 'opening')
        effects.push(sendToPeer(peer, { type: 'open', connection, target, isEncoded }));
      if (state === 'open' && sentAll)
        effects.push(sendToPeer(peer, { type: 'ended', connection }));
    }
    return effects;
  }

  #onMessage(peer: string, message: RelayMessage): readonly RelayEffect[] {
    if (message.type === 'held')
      return this.#reconcileConnections(peer, new Set(message.connections));
    const connectionRef = { peer, connection: message.connection };
    const trackedConnection = this.#connections.get(keyOf(connectionRef));
    switch (message.type) {
      case 'open':
        return trackedConnection === undefined
          ? this.#onOpenRequest(connectionRef, message)
          : this.#repeatOpenReply(trackedConnection);
      case 'opened':
        if (trackedConnection?.state !== 'opening' || !trackedConnection.isLocallyInitiated)
          return [];
        if (message.isEncoded !== trackedConnection.isEncoded) {
          return this.#end(
            trackedConnection,
            `${peer} does not support encoding: upgrade it, or use --encode never`,
            true,
          );
        }
        trackedConnection.state = 'open';
        return [{ type: 'send', ...connectionRef }];
      case 'ended':
        if (trackedConnection === undefined) return [];
        trackedConnection.peerSentAll = true;
        return this.#closeIfBothDone(trackedConnection);
      case 'closed':
        return this.#end(connectionRef, message.reason, false);
    }
  }

  #onLocalAccept({ peer, connection, target, isEncoded }: ConnectionRef & Route): RelayEffect[] {
    const connectionRef = { peer, connection };
    const refuse = (reason: string): RelayEffect[] => [{ type: 'close', ...connectionRef, reason }];
    if (!this.#linkedPeers.has(peer) && this.#connectionsWith(peer).length === 0)
      return refuse(`no link to ${peer}`);
    if (this.#connections.size >= CONNECTIONS_MAX) return refuse('too many connections');
    this.#add({ ...connectionRef, isLocallyInitiated: true, state: 'opening', target, isEncoded });
    // Set up the receiver first, so that it is ready before the peer can send anything.
    return [
      { type: 'receive', ...connectionRef, isEncoded },
      sendToPeer(peer, { type: 'open', connection, target, isEncoded }),
    ];
  }

  #onOpenRequest(connectionRef: ConnectionRef, { target, isEncoded }: Route): RelayEffect[] {
    const refuse = (reason: string): RelayEffect[] => [
      sendToPeer(connectionRef.peer, {
        type: 'closed',
        connection: connectionRef.connection,
        reason,
      }),
    ];
    if (!this.#isTargetAllowed(target))
      return refuse(`the peer's relay does not allow "${target}": add it to its --accept`);
    if (this.#connections.size >= CONNECTIONS_MAX) return refuse('too many connections');
    this.#add({
      ...connectionRef,
      isLocallyInitiated: false,
      state: 'dialling',
      target,
      isEncoded,
    });
    return [{ type: 'dial', ...connectionRef, target }];
  }

  /** A repeated `open` means that our reply was lost, so send it again. */
  #repeatOpenReply({
    peer,
    connection,
    state,
    isLocallyInitiated,
    isEncoded,
  }: Connection): RelayEffect[] {
    return state === 'open' && !isLocallyInitiated
      ? [sendToPeer(peer, { type: 'opened', connection, isEncoded })]
      : [];
  }

  #onDialResult(connectionRef: ConnectionRef, error: string | null): RelayEffect[] {
    const trackedConnection = this.#connections.get(keyOf(connectionRef));
    const { peer, connection } = connectionRef;
    if (trackedConnection?.state !== 'dialling')
      return [{ type: 'close', peer, connection, reason: null }];
    if (error !== null) return this.#end(connectionRef, error, true);
    trackedConnection.state = 'open';
    const { isEncoded } = trackedConnection;
    return [
      { type: 'receive', peer, connection, isEncoded },
      { type: 'send', peer, connection },
      sendToPeer(peer, { type: 'opened', connection, isEncoded }),
    ];
  }

  #onLocalSentAll(connectionRef: ConnectionRef): RelayEffect[] {
    const trackedConnection = this.#connections.get(keyOf(connectionRef));
    if (trackedConnection === undefined) return [];
    trackedConnection.sentAll = true;
    const { peer, connection } = trackedConnection;
    return [
      sendToPeer(peer, { type: 'ended', connection }),
      ...this.#closeIfBothDone(trackedConnection),
    ];
  }

  #closeIfBothDone(trackedConnection: Connection): RelayEffect[] {
    return trackedConnection.sentAll && trackedConnection.peerSentAll
      ? this.#end(trackedConnection, null, false)
      : [];
  }

  /** After a reconnect, closes the connections that the peer no longer has. */
  #reconcileConnections(peer: string, liveConnections: ReadonlySet<number>): RelayEffect[] {
    return this.#connectionsWith(peer)
      .filter(({ state, connection }) => state !== 'opening' && !liveConnections.has(connection))
      .flatMap((trackedConnection) =>
        this.#end(
          trackedConnection,
          trackedConnection.sentAll ? null : `${peer} dropped the connection`,
          false,
        ),
      );
  }

  #connectionsWith(peer: string): Connection[] {
    return [...this.#connections.values()].filter(
      (trackedConnection) => trackedConnection.peer === peer,
    );
  }

  #endConnectionsWith(peer: string, reason: string): RelayEffect[] {
    return this.#connectionsWith(peer).flatMap((trackedConnection) =>
      this.#end(trackedConnection, reason, false),
    );
  }

  #end(
    { peer, connection }: ConnectionRef,
    reason: string | null,
    shouldNotifyPeer: boolean,
  ): RelayEffect[] {
    const connectionRef = { peer, connection };
    if (!this.#connections.delete(keyOf(connectionRef))) return [];
    const closeMessage = sendToPeer(peer, { type: 'closed', connection, reason: reason ?? '' });
    return [
      { type: 'close', ...connectionRef, reason },
      ...(shouldNotifyPeer ? [closeMessage] : []),
    ];
  }

  #add(connection: Omit<Connection, 'sentAll' | 'peerSentAll'>): void {
    this.#connections.set(keyOf(connection), {
      ...connection,
      sentAll: false,
      peerSentAll: false,
    });
  }
}

export const keyOf = ({ peer, connection }: ConnectionRef): string => `${peer}/${connection}`;
const connectionNumberOf = ({ connection }: ConnectionRef): number => connection;
const sendToPeer = (peer: string, message: RelayMessage): RelayEffect => ({
  type: 'sendMessage',
  peer,
  message,
});
