/**
 * The relay forwards connections between local programs, such as two QEMUs, over the links between
 * hosts. This actor performs the socket and link I/O for `RelayCore`.
 */

import type { LocalConnection, LocalSockets, SocketAddress } from '../../ports/local-sockets.ts';
import type { RandomStream } from '../../ports/random.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { parseEndpoint } from '../../protocols/relay/endpoint.ts';
import { keyOf, RelayCore } from '../../protocols/relay/relay.ts';
import {
  handshakeTimeoutUs,
  type RelaySettings,
  shouldEncode,
} from '../../protocols/relay/settings.ts';
import type { ConnectionRef, RelayEffect, RelayInput } from '../../protocols/relay/types.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { PeerEvent } from '../router.ts';
import { RelayedConnection } from './relayed-connection.ts';
import { decodeRelay, encodeRelay } from './wire.ts';

export interface RelayOptions {
  readonly settings: RelaySettings;
  readonly sockets: LocalSockets;
  readonly random: RandomStream;
  /** Whether peers may ask this relay to connect to the local address `target`. */
  readonly isTargetAllowed: (target: string) => boolean;
  readonly send: (peer: string, body: Uint8Array) => void;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/** A local program has connected. If the mailbox is full, the sender closes the connection. */
interface AcceptedConnection {
  readonly type: 'taken';
  readonly peer: string;
  readonly target: string;
  readonly connection: LocalConnection;
}

export type RelayActorMessage =
  | PeerEvent
  | AcceptedConnection
  | ({ readonly type: 'reached'; readonly outcome: Outcome<LocalConnection> } & ConnectionRef)
  | ({ readonly type: 'handshakeDue' } & ConnectionRef)
  | { readonly type: 'progressDue' }
  | { readonly type: 'input'; readonly input: RelayInput };

type Context = ActorContext<RelayActorMessage>;

const CONNECTION_ID_MAX = 2 ** 48;
const PROGRESS_LOG_INTERVAL_US = 10_000_000;

export function relayActor(options: RelayOptions): SpawnOptions<Relay, RelayActorMessage> {
  return {
    name: 'relay',
    mailboxLimit: 4_096,
    initialState: () => new Relay(options),
    behavior: receive,
    onStop: (relay) => relay.close(),
  };
}

export class Relay {
  readonly #options: RelayOptions;
  readonly #core: RelayCore;
  readonly #links = new Map<string, BulkLink>();
  readonly #connections = new Map<string, RelayedConnection>();

  constructor(options: RelayOptions) {
    this.#options = options;
    this.#core = new RelayCore(options.isTargetAllowed);
  }

  receive(message: RelayActorMessage, context: Context): void {
    const { settings, log } = this.#options;
    switch (message.type) {
      case 'linkUp': {
        const { peer, bulk, link, peerRestarted } = message;
        this.#links.set(peer, bulk);
        link.tell({ type: 'setMaxBandwidth', bytesPerSec: settings.maxBytesPerSec });
        log({ peer }, 'a link is up');
        return this.#step({ type: 'linkUp', peer, peerRestarted }, context);
      }
      case 'linkDown':
        log({ peer: message.peer, why: message.error.message }, 'a link is down');
        return this.#step({ type: 'linkDown', peer: message.peer }, context);
      case 'envelope': {
        const relayMessage = decodeRelay(message.envelope.body ?? new Uint8Array());
        if (relayMessage === null) return;
        return this.#step({ type: 'received', peer: message.peer, message: relayMessage }, context);
      }
      case 'taken':
        return this.#onAccepted(message, context);
      case 'reached': {
        const { peer, connection, outcome } = message;
        if (outcome.ok) this.#addConnection({ peer, connection }, outcome.value, false, context);
        const error = outcome.ok ? null : outcome.error.message;
        return this.#step({ type: 'dialled', peer, connection, error }, context);
      }
      case 'handshakeDue': {
        const stages = new Map(
          [...this.#connections].map(([key, each]) => [key, each.counters().stage]),
        );
        return this.#step({ ...message, stages }, context);
      }
      case 'progressDue':
        for (const [connection, relayedConnection] of this.#connections) {
          log({ connection, ...relayedConnection.counters() }, 'a connection is being relayed');
        }
        return this.#scheduleProgressLog(context);
      case 'input':
        return this.#step(message.input, context);
    }
  }

  close(): void {
    for (const relayedConnection of this.#connections.values()) relayedConnection.close();
    this.#connections.clear();
  }

  #onAccepted({ peer, target, connection: local }: AcceptedConnection, context: Context): void {
    const { random, settings } = this.#options;
    const connectionRef = { peer, connection: 1 + random.below(CONNECTION_ID_MAX) };
    this.#addConnection(connectionRef, local, true, context);
    const path = this.#links.get(peer)?.pathFacts() ?? null;
    const dueUs = context.nowUs() + handshakeTimeoutUs(settings, path);
    context.setTimer(keyOf(connectionRef), dueUs, { type: 'handshakeDue', ...connectionRef });
    const isEncoded = shouldEncode(settings, path);
    this.#step({ type: 'accepted', ...connectionRef, target, isEncoded }, context);
  }

  #addConnection(
    connectionRef: ConnectionRef,
    local: LocalConnection,
    isInitiator: boolean,
    context: Context,
  ): void {
    const relayedConnection = new RelayedConnection({
      local,
      isInitiator,
      transferId: connectionRef.connection,
      onSentAll: () => tellSelfInput({ type: 'sentAll', ...connectionRef }, context),
      onBroken: (reason) => tellSelfInput({ type: 'broke', ...connectionRef, reason }, context),
    });
    this.#connections.set(keyOf(connectionRef), relayedConnection);
    this.#scheduleProgressLog(context);
  }

  #scheduleProgressLog(context: Context): void {
    if (this.#connections.size === 0) return;
    context.setTimer('progress', context.nowUs() + PROGRESS_LOG_INTERVAL_US, {
      type: 'progressDue',
    });
  }

  #step(input: RelayInput, context: Context): void {
    for (const effect of this.#core.step(input)) {
      context.effect(() => this.#perform(effect, context));
    }
  }

  #perform(effect: RelayEffect, context: Context): void {
    const { send, sockets, settings } = this.#options;
    const { peer } = effect;
    switch (effect.type) {
      case 'sendMessage':
        return send(peer, encodeRelay(effect.message));
      case 'timeCut':
        return context.setTimer(`cut ${peer}`, context.nowUs() + settings.maxCutMs * 1000, {
          type: 'input',
          input: { type: 'cutDue', peer },
        });
      case 'dial': {
        const done = context.completion<LocalConnection>((outcome) => {
          return { type: 'reached', peer, connection: effect.connection, outcome };
        });
        return sockets.dial(parseEndpoint(effect.target) as SocketAddress, done);
      }
      case 'receive':
      case 'send':
        return this.#startTransfer(effect, context);
      case 'close':
        return this.#close(keyOf(effect), effect, context);
    }
  }

  #startTransfer(effect: RelayEffect & { type: 'receive' | 'send' }, context: Context): void {
    const { peer, connection } = effect;
    const [relayedConnection, link] = [this.#connections.get(keyOf(effect)), this.#links.get(peer)];
    assert(
      relayedConnection !== undefined && link !== undefined,
      'a relayed connection has a link',
    );
    try {
      if (effect.type === 'receive') relayedConnection.receive(link, effect.isEncoded);
      else relayedConnection.send(link);
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      tellSelfInput({ type: 'broke', peer, connection, reason: error.message }, context);
    }
  }

  #close(
    connection: string,
    { peer, reason }: RelayEffect & { type: 'close' },
    context: Context,
  ): void {
    const relayedConnection = this.#connections.get(connection);
    this.#connections.delete(connection);
    context.cancelTimer(connection);
    this.#options.log(
      { peer, connection, ...relayedConnection?.counters(), reason },
      'a connection ended',
    );
    relayedConnection?.close();
  }
}

function tellSelfInput(input: RelayInput, context: Context): void {
  context.self.tell({ type: 'input', input });
}
