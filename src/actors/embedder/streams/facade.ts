/** `node.streams`: checks the embedder's arguments, and passes its requests to the actor. */
import type { Writable } from 'node:stream';
import { NODE_DEFAULTS, type StartNodeOptions, type Streams } from '../../../api.ts';
import type { StreamEnd, StreamsInput } from '../../../protocols/streams/types.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, succeeded } from '../../../util/errors.ts';
import { accept, callable, shown } from '../../../util/input/form.ts';
import { nodeId } from '../../../util/input/name.ts';
import { whenGivenUp } from '../../../util/open-calls.ts';
import type { ActorHost, ActorRef } from '../../host/system.ts';
import type { Protocol, ProtocolParts } from '../../protocols.ts';
import type { PeerNews } from '../../router.ts';
import { acceptCallOptions } from '../call-options.ts';
import { EMBEDDER_FEATURE } from '../feature.ts';
import type { EmbedderParts } from '../parts.ts';
import type { Succession } from '../succession.ts';
import { Acceptor } from './acceptor.ts';
import { StreamsActor, type StreamsNews } from './actor.ts';
import type { EndParts } from './ends.ts';
import { encodeHeader } from './header.ts';
import { streamName } from './name.ts';
import type { StreamHandler } from './reader.ts';
import { StreamWriter } from './writer.ts';

export type StreamsSettings = Pick<StartNodeOptions, 'id' | 'resumeGraceMs'>;

const PREFIX = 'streams';
const MAILBOX_LIMIT = 4_096;
/** How long `open` waits for a link that is down, unless the caller sets `timeoutMs`. */
const LINK_WAIT_MS = 10_000;

export class EmbedderStreams {
  readonly protocols: readonly Protocol[] = [
    { prefix: PREFIX, feature: EMBEDDER_FEATURE, spawn: (host, parts) => this.#spawn(host, parts) },
  ];
  readonly #settings: StreamsSettings;
  readonly #succession: Succession;
  readonly #acceptors = new Map<string, Acceptor>();
  #isStopped = false;
  #spawned: { readonly actor: StreamsActor; readonly parts: ProtocolParts } | null = null;
  /** Delivers a message even to a full mailbox, which only peers' messages can fill. */
  #deliver: (news: StreamsNews) => void = () => {};
  #onException: EmbedderParts['onException'] = () => {};

  constructor(settings: StreamsSettings, succession: Succession) {
    this.#settings = settings;
    this.#succession = succession;
  }

  start({ calls, onException }: EmbedderParts): Streams {
    this.#onException = onException;
    return {
      open: (host, name, options) => this.#open(calls, host, name, options),
      accept: (name, handler, options) => this.#accept(name, handler, options),
    };
  }

  /** Fails the open streams at both ends. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    if (this.#spawned?.actor.hasStreams !== true) return;
    await new Promise<void>((done) => this.#deliver({ type: 'stop', done }));
  }

  async #open(
    calls: EmbedderParts['calls'],
    host: string,
    name: string,
    given: Parameters<Streams['open']>[2],
  ): Promise<Writable> {
    assert(this.#spawned !== null, 'a running node has spawned its protocols');
    const peer = accept(nodeId, 'the host of a stream', host);
    accept(streamName, 'the name of a stream', name);
    const options = acceptCallOptions(given);
    const header = given?.header === undefined ? undefined : encodeHeader(given.header);
    if (peer === this.#settings.id) {
      throw new DwcpError('ERR_DWCP_USAGE', `${peer} cannot open a stream to itself`, {
        hint: 'Call the handler directly, with a PassThrough stream.',
      });
    }
    const id = this.#spawned.parts.random.stream(PREFIX).below(Number.MAX_SAFE_INTEGER);
    const end: StreamEnd = { peer, side: 'writer', id };
    const linkWaitMs = options.timeoutMs === undefined ? LINK_WAIT_MS : Number.POSITIVE_INFINITY;
    let opening: Writable | undefined;
    try {
      const stream = await calls.begin<Writable>((done) => {
        const writer = new StreamWriter(this.#partsOf(end, name), done);
        opening = writer.stream;
        const input = { type: 'open', end, name, header, linkWaitMs } as const;
        this.#deliver({ type: 'open', input, writer });
      }, options);
      const destroy = (error: DwcpError): void => void stream.destroy(error);
      return stream.once('close', whenGivenUp({ signal: options.signal }, destroy));
    } catch (error) {
      opening?.destroy(error as Error);
      throw error;
    }
  }

  #accept(name: string, handler: StreamHandler, options: unknown): () => void {
    accept(streamName, 'the name of a stream', name);
    accept(callable, 'the handler of a stream', handler);
    const { signal } = acceptCallOptions(options);
    if (signal?.aborted) return () => {};
    const earlier = this.#acceptors.get(name);
    if (earlier?.isSuperseded()) earlier.close();
    if (this.#acceptors.has(name)) {
      throw new DwcpError('ERR_DWCP_USAGE', `the stream ${shown(name)} already has a handler`, {
        hint: 'Call the function that the earlier accept() returned first.',
      });
    }
    const acceptor = new Acceptor({
      handler,
      signal,
      isSuperseded: this.#succession.markNamed(),
      unregister: () => this.#acceptors.delete(name),
    });
    this.#acceptors.set(name, acceptor);
    return () => acceptor.close();
  }

  #spawn(host: ActorHost, parts: ProtocolParts): ActorRef<PeerNews> {
    const { id: self, resumeGraceMs = NODE_DEFAULTS.resumeGraceMs } = this.#settings;
    const actor = new StreamsActor({
      ...parts,
      options: { self, graceMs: resumeGraceMs, isMember: parts.group.mayBeMember },
      acceptors: this.#acceptors,
      partsOf: (end, name) => this.#partsOf(end, name),
      report: this.#report,
    });
    this.#spawned = { actor, parts };
    const ref = host.spawn<null, StreamsNews>({
      name: PREFIX,
      mailboxLimit: MAILBOX_LIMIT,
      initialState: (context) => {
        this.#deliver = (news) => context.completion(() => news)(succeeded(undefined));
        return null;
      },
      behavior: (state, news, context) => {
        actor.receive(news, context);
        return state;
      },
      onStop: () => actor.close(),
    });
    // Until the actor's first turn, no peer is linked.
    this.#deliver = (news) => void ref.tell(news);
    // Peers repeat their messages, but a link's change is reported only once.
    const tell: ActorRef<PeerNews>['tell'] = (news) => {
      if (news.type === 'envelope') return ref.tell(news);
      this.#deliver(news);
      return 'accepted';
    };
    return { path: ref.path, incarnation: ref.incarnation, tell };
  }

  readonly #report = (input: StreamsInput): void => this.#deliver({ type: 'input', input });

  #partsOf(end: StreamEnd, name: string): EndParts {
    const { id: self } = this.#settings;
    const [from, to] = end.side === 'writer' ? [self, end.peer] : [end.peer, self];
    return {
      end,
      title: { name, from, to },
      report: this.#report,
      isStopped: () => this.#isStopped,
      onException: this.#onException,
    };
  }
}
