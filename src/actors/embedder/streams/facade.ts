/** `node.streams`: checks the embedder's arguments, and passes its requests to the actor. */

import type { Writable } from 'node:stream';
import type { StartNodeOptions, Streams } from '../../../api.ts';
import type { LocalStreamEndpoint, StreamsInput } from '../../../protocols/streams/types.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, succeeded } from '../../../util/errors.ts';
import { formatValue } from '../../../util/input/invalid.ts';
import { refuseUnknownOptions } from '../../../util/input/options.ts';
import { callable, nodeId } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { onAbortOrTimeout } from '../../../util/pending-calls.ts';
import type { ActorHost, ActorRef } from '../../host/system.ts';
import type { PeerProtocol, ProtocolDependencies } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import { validateCallOptions } from '../call-options.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import type { ActorRestartTracker } from '../restart-tracker.ts';
import { Acceptor } from './acceptor.ts';
import { StreamsActor, type StreamsActorMessage } from './actor.ts';
import type { StreamEndDependencies } from './ends.ts';
import { encodeHeader } from './header.ts';
import { streamName } from './name.ts';
import type { StreamHandler } from './reader.ts';
import { StreamWriter } from './writer.ts';

export type StreamsSettings = Pick<StartNodeOptions, 'id'>;

const STREAMS_PATH_PREFIX = 'streams';
const MAILBOX_LIMIT = 4_096;
/** How long `open` waits for a link that is down, unless the caller sets `timeoutMs`. */
const LINK_WAIT_MS = 10_000;

export class EmbedderStreams {
  readonly protocols: readonly PeerProtocol[] = [
    {
      routePrefix: STREAMS_PATH_PREFIX,
      spawn: (host, dependencies) => this.#spawn(host, dependencies),
    },
  ];
  readonly #settings: StreamsSettings;
  readonly #restartTracker: ActorRestartTracker;
  readonly #acceptors = new Map<string, Acceptor>();
  #isStopped = false;
  #spawned: { readonly actor: StreamsActor; readonly dependencies: ProtocolDependencies } | null =
    null;
  /** Delivers a message even to a full mailbox, which only peers' messages can fill. */
  #deliverToActor: (message: StreamsActorMessage) => void = () => {};
  #onException: EmbedderDependencies['onException'] = () => {};

  constructor(settings: StreamsSettings, restartTracker: ActorRestartTracker) {
    this.#settings = settings;
    this.#restartTracker = restartTracker;
  }

  start({ calls, onException }: EmbedderDependencies): Streams {
    this.#onException = onException;
    return {
      open: (host, name, options) => this.#open(calls, host, name, options),
      accept: (name, handler, options) => this.#registerAcceptor(name, handler, options),
    };
  }

  /** Fails the open streams at both ends. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    if (this.#spawned?.actor.hasStreams !== true) return;
    await new Promise<void>((done) => this.#deliverToActor({ type: 'stop', done }));
  }

  async #open(
    calls: EmbedderDependencies['calls'],
    host: string,
    name: string,
    rawOptions: Parameters<Streams['open']>[2],
  ): Promise<Writable> {
    assert(this.#spawned !== null, 'a running node has spawned its protocols');
    const peer = validateInput(nodeId, 'the host of a stream', host);
    validateInput(streamName, 'the name of a stream', name);
    const options = validateCallOptions(rawOptions, undefined, ['header']);
    const header = rawOptions?.header === undefined ? undefined : encodeHeader(rawOptions.header);
    if (peer === this.#settings.id) {
      throw new DwcpError('ERR_DWCP_USAGE', `${peer} cannot open a stream to itself`, {
        hint: 'Call the handler directly, with a PassThrough stream.',
      });
    }
    const id = this.#spawned.dependencies.random
      .stream(STREAMS_PATH_PREFIX)
      .below(Number.MAX_SAFE_INTEGER);
    const end: LocalStreamEndpoint = { peer, side: 'writer', id };
    const linkWaitMs = options.timeoutMs === undefined ? LINK_WAIT_MS : Number.POSITIVE_INFINITY;
    let openingStream: Writable | undefined;
    try {
      const stream = await calls.begin<Writable>((done) => {
        const writer = new StreamWriter(this.#streamEndDependencies(end, name), done);
        openingStream = writer.stream;
        const input = { type: 'open', end, name, header, linkWaitMs } as const;
        this.#deliverToActor({ type: 'open', input, writer });
      }, options);
      const destroy = (error: DwcpError): void => void stream.destroy(error);
      return stream.once('close', onAbortOrTimeout({ signal: options.signal }, destroy));
    } catch (error) {
      openingStream?.destroy(error as Error);
      throw error;
    }
  }

  #registerAcceptor(name: string, handler: StreamHandler, options: unknown): () => void {
    validateInput(streamName, 'the name of a stream', name);
    validateInput(callable, 'the handler of a stream', handler);
    refuseUnknownOptions(options, ['signal']);
    const { signal } = validateCallOptions(options);
    if (signal?.aborted) return () => {};
    const previousAcceptor = this.#acceptors.get(name);
    if (previousAcceptor?.isSuperseded()) previousAcceptor.close();
    if (this.#acceptors.has(name)) {
      throw new DwcpError(
        'ERR_DWCP_USAGE',
        `the stream ${formatValue(name)} already has a handler`,
        {
          hint: 'Call the function that the earlier accept() returned first.',
        },
      );
    }
    const acceptor = new Acceptor({
      handler,
      signal,
      isSuperseded: this.#restartTracker.trackNamedRegistration(),
      unregister: () => this.#acceptors.delete(name),
    });
    this.#acceptors.set(name, acceptor);
    return () => acceptor.close();
  }

  #spawn(host: ActorHost, dependencies: ProtocolDependencies): ActorRef<PeerEvent> {
    const actor = new StreamsActor({
      ...dependencies,
      options: {
        self: this.#settings.id,
        get linkLossGraceMs() {
          return dependencies.view.settings()['migrations.resumeGraceMs'];
        },
        isMember: dependencies.group.mayBeMember,
        dataProblemOf: (peer) => dependencies.view.dataProblemOf(peer),
      },
      acceptors: this.#acceptors,
      streamEndDependencies: (end, name) => this.#streamEndDependencies(end, name),
      report: this.#sendToCore,
    });
    this.#spawned = { actor, dependencies };
    const ref = host.spawn<null, StreamsActorMessage>({
      name: STREAMS_PATH_PREFIX,
      mailboxLimit: MAILBOX_LIMIT,
      initialState: (context) => {
        this.#deliverToActor = (message) => context.completion(() => message)(succeeded(undefined));
        return null;
      },
      behavior: (state, message, context) => {
        actor.receive(message, context);
        return state;
      },
      onStop: () => actor.close(),
    });
    // Until the actor's first turn, no peer is linked.
    this.#deliverToActor = (message) => void ref.tell(message);
    // Peers repeat their messages, but a link's change is reported only once.
    const tell: ActorRef<PeerEvent>['tell'] = (message) => {
      if (message.type === 'envelope') return ref.tell(message);
      this.#deliverToActor(message);
      return 'accepted';
    };
    return { path: ref.path, incarnation: ref.incarnation, tell };
  }

  readonly #sendToCore = (input: StreamsInput): void =>
    this.#deliverToActor({ type: 'input', input });

  #streamEndDependencies(end: LocalStreamEndpoint, name: string): StreamEndDependencies {
    const { id: self } = this.#settings;
    const [from, to] = end.side === 'writer' ? [self, end.peer] : [end.peer, self];
    return {
      end,
      label: { name, from, to },
      sendToCore: this.#sendToCore,
      isStopped: () => this.#isStopped,
      onException: this.#onException,
    };
  }
}
