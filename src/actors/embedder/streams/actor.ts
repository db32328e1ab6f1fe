/**
 * Performs the effects of `StreamsCore`. The bytes of a stream do not pass through this actor: they
 * flow between a Node stream and a pipe of the bulk link.
 */
import type { BulkLink, PipeOptions } from '../../../ports/transport.ts';
import { StreamsCore, type StreamsOptions } from '../../../protocols/streams/streams.ts';
import {
  keyOf,
  type LocalStreamEndpoint,
  type OpenRequest,
  type StreamsEffect,
  type StreamsInput,
} from '../../../protocols/streams/types.ts';
import { nextAlignedTickUs } from '../../../util/aligned-ticks.ts';
import { assert } from '../../../util/assert.ts';
import { type DwcpError, outcomeOf } from '../../../util/errors.ts';
import type { ActorContext } from '../../host/system.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import type { Acceptor } from './acceptor.ts';
import type { StreamEndDependencies } from './ends.ts';
import { StreamReader } from './reader.ts';
import { decodeStreamMessage, encodeStreamMessage } from './wire.ts';
import type { StreamWriter } from './writer.ts';

export type StreamsActorMessage =
  | PeerEvent
  | { readonly type: 'input'; readonly input: StreamsInput }
  | {
      readonly type: 'open';
      readonly input: StreamsInput & { type: 'open' };
      readonly writer: StreamWriter;
    }
  /** `done` runs once the peers have been told, or at the latest after `STOP_NOTICE_TIMEOUT_US`. */
  | { readonly type: 'stop'; readonly done: () => void }
  | { readonly type: 'stopDue'; readonly done: () => void };

export interface StreamsActorDependencies extends Pick<ProtocolDependencies, 'send' | 'group'> {
  readonly options: Omit<StreamsOptions, 'hasHandler'>;
  readonly acceptors: ReadonlyMap<string, Acceptor>;
  readonly streamEndDependencies: (end: LocalStreamEndpoint, name: string) => StreamEndDependencies;
  readonly report: StreamEndDependencies['sendToCore'];
}

type Context = ActorContext<StreamsActorMessage>;

const HEARTBEAT_INTERVAL_US = 1_000_000;
const STOP_NOTICE_TIMEOUT_US = 500_000;
/** The unacknowledged bytes of one stream. */
const WINDOW_BYTES = 8 * 2 ** 20;
/** Migrations and state transfers count their epochs up from 1, so their names never collide. */
const STREAM_TRANSFER_EPOCH = 2 ** 32 - 1;

export class StreamsActor {
  readonly #dependencies: StreamsActorDependencies;
  readonly #core: StreamsCore;
  readonly #links = new Map<string, PeerEvent & { type: 'linkUp' }>();
  readonly #writers = new Map<string, StreamWriter>();
  readonly #readers = new Map<string, StreamReader>();

  constructor(dependencies: StreamsActorDependencies) {
    this.#dependencies = dependencies;
    const hasHandler = (name: string): boolean => dependencies.acceptors.has(name);
    this.#core = new StreamsCore({ ...dependencies.options, hasHandler });
  }

  get hasStreams(): boolean {
    return this.#writers.size + this.#readers.size > 0;
  }

  receive(event: StreamsActorMessage, context: Context): void {
    switch (event.type) {
      case 'linkUp':
        this.#links.set(event.peer, event);
        return void this.#step(event, context);
      case 'linkDown':
        this.#links.delete(event.peer);
        return void this.#step(event, context);
      case 'envelope': {
        const message = decodeStreamMessage(event.envelope.body ?? new Uint8Array());
        if (message !== null) this.#step({ type: 'received', peer: event.peer, message }, context);
        return;
      }
      case 'open':
        this.#writers.set(keyOf(event.input.end), event.writer);
        return void this.#step(event.input, context);
      case 'input':
        if (event.input.type === 'beat')
          for (const each of this.#readers.values()) each.checkAbandoned();
        return void this.#step(event.input, context);
      case 'stop':
        return this.#stop(event.done, context);
      case 'stopDue':
        return event.done();
    }
  }

  /** Fails the streams that are still open when the actor stops. */
  close(): void {
    for (const effect of this.#core.step({ type: 'stop' }, 0)) {
      if (effect.type === 'close') this.#close(effect.end, effect.error);
    }
  }

  /** The links close next. A peer that has not been told by then waits out its grace period. */
  #stop(done: () => void, context: Context): void {
    const effects = this.#step({ type: 'stop' }, context);
    const peers = new Set(effects.flatMap((effect) => (effect.type === 'send' ? effect.peer : [])));
    if (peers.size === 0) return done();
    context.setTimer('stop', context.nowUs() + STOP_NOTICE_TIMEOUT_US, { type: 'stopDue', done });
    for (const peer of peers) {
      const onPeerResponse = (): void => void (peers.delete(peer) && peers.size === 0 && done());
      this.#links.get(peer)?.link.tell({ type: 'probe', onPeerResponse });
    }
  }

  #step(input: StreamsInput, context: Context): readonly StreamsEffect[] {
    const effects = this.#core.step(input, context.nowUs());
    for (const effect of effects) this.#perform(effect, context);
    return effects;
  }

  #perform(effect: StreamsEffect, context: Context): void {
    switch (effect.type) {
      case 'send':
        return this.#dependencies.send(effect.peer, encodeStreamMessage(effect.message));
      case 'needLink':
        return this.#dependencies.group.needLink(effect.peer);
      case 'scheduleBeat': {
        const atUs = nextAlignedTickUs(context.nowUs(), HEARTBEAT_INTERVAL_US);
        return context.setTimer('beat', atUs, { type: 'input', input: { type: 'beat' } });
      }
      case 'read':
        return this.#read(effect.end, effect);
      case 'write':
        return this.#openPipe(effect.end, (link, options) => {
          this.#writers.get(keyOf(effect.end))?.start(link.writePipe(options));
        });
      case 'expect':
        return this.#readers.get(keyOf(effect.end))?.setFinalSize(effect.sizeBytes);
      case 'close':
        return this.#close(effect.end, effect.error);
    }
  }

  #read(end: LocalStreamEndpoint, { name, header }: OpenRequest): void {
    const acceptor = this.#dependencies.acceptors.get(name);
    assert(acceptor !== undefined, 'the core accepts only streams that have a handler');
    const reader: StreamReader = new StreamReader(
      this.#dependencies.streamEndDependencies(end, name),
      () => acceptor.onReaderClosed(reader),
    );
    acceptor.opened(reader);
    this.#readers.set(keyOf(end), reader);
    this.#openPipe(end, (link, options) => {
      const pipe = link.readPipe(options, (bytes) => reader.receive(bytes));
      reader.start(pipe, acceptor.handler, header);
    });
  }

  #openPipe(end: LocalStreamEndpoint, open: (link: BulkLink, options: PipeOptions) => void): void {
    const link = this.#links.get(end.peer)?.bulk;
    assert(link !== undefined, 'the core opens pipes only on links that are up');
    const onFailure = (error: DwcpError): void =>
      this.#dependencies.report({ type: 'broke', end, error });
    const options = {
      transferId: end.id,
      epoch: STREAM_TRANSFER_EPOCH,
      windowBytes: WINDOW_BYTES,
      onFailure,
    };
    const opened = outcomeOf(() => open(link, options));
    if (!opened.ok) onFailure(opened.error);
  }

  #close(end: LocalStreamEndpoint, error: DwcpError | null): void {
    const ends = end.side === 'writer' ? this.#writers : this.#readers;
    ends.get(keyOf(end))?.close(error);
    ends.delete(keyOf(end));
  }
}
