/** `node.streams`: checks the embedder's arguments, and passes its requests to the actor. */
import type { Writable } from 'node:stream';
import { NODE_DEFAULTS, type StartNodeOptions, type Streams } from '../../../api.ts';
import type { StreamEnd, StreamsInput } from '../../../protocols/streams/types.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, succeeded } from '../../../util/errors.ts';
import { accept, callable, shown } from '../../../util/input/form.ts';
import { nodeId } from '../../../util/input/name.ts';
import { type CallOptions, whenGivenUp } from '../../../util/open-calls.ts';
import type { ActorHost, ActorRef } from '../../host/system.ts';
import type { Protocol, ProtocolParts } from '../../protocols.ts';
import type { PeerNews } from '../../router.ts';
import { acceptCallOptions } from '../call-options.ts';
import { EMBEDDER_FEATURE } from '../feature.ts';
import type { EmbedderParts } from '../parts.ts';
import { StreamsActor, type StreamsNews } from './actor.ts';
import type { EndParts } from './ends.ts';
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
  readonly #handlers = new Map<string, StreamHandler>();
  #spawned: { readonly actor: StreamsActor; readonly parts: ProtocolParts } | null = null;
  /** Delivers a message even to a full mailbox, which only peers' messages can fill. */
  #deliver: (news: StreamsNews) => void = () => {};
  #onException: EmbedderParts['onException'] = () => {};

  constructor(settings: StreamsSettings) {
    this.#settings = settings;
  }

  start({ calls, onException }: EmbedderParts): Streams {
    this.#onException = onException;
    return {
      open: (host, name, options) => this.#open(calls, host, name, options),
      accept: (name, handler) => this.#accept(name, handler),
    };
  }

  /** Fails the open streams at both ends. */
  async stop(): Promise<void> {
    if (this.#spawned?.actor.hasStreams !== true) return;
    await new Promise<void>((done) => this.#deliver({ type: 'stop', done }));
  }

  async #open(
    calls: EmbedderParts['calls'],
    host: string,
    name: string,
    given: CallOptions | undefined,
  ): Promise<Writable> {
    assert(this.#spawned !== null, 'a running node has spawned its protocols');
    const peer = accept(nodeId, 'the host of a stream', host);
    accept(streamName, 'the name of a stream', name);
    const options = acceptCallOptions(given);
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
        this.#deliver({ type: 'open', input: { type: 'open', end, name, linkWaitMs }, writer });
      }, options);
      const destroy = (error: DwcpError): void => void stream.destroy(error);
      return stream.once('close', whenGivenUp({ signal: options.signal }, destroy));
    } catch (error) {
      opening?.destroy(error as Error);
      throw error;
    }
  }

  #accept(name: string, handler: StreamHandler): () => void {
    accept(streamName, 'the name of a stream', name);
    accept(callable, 'the handler of a stream', handler);
    if (this.#handlers.has(name)) {
      throw new DwcpError('ERR_DWCP_USAGE', `the stream ${shown(name)} already has a handler`, {
        hint: 'Call the function that the earlier accept() returned first.',
      });
    }
    this.#handlers.set(name, handler);
    let isAccepting = true;
    return () => {
      if (isAccepting) this.#handlers.delete(name);
      isAccepting = false;
    };
  }

  #spawn(host: ActorHost, parts: ProtocolParts): ActorRef<PeerNews> {
    const { id: self, resumeGraceMs = NODE_DEFAULTS.resumeGraceMs } = this.#settings;
    const actor = new StreamsActor({
      ...parts,
      options: { self, graceMs: resumeGraceMs, isMember: parts.group.mayBeMember },
      handlers: this.#handlers,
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
    return { end, title: { name, from, to }, report: this.#report, onException: this.#onException };
  }
}
