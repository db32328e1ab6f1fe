/**
 * The actor that transfers large named blobs between hosts. It performs the file and network
 * operations that the transfer's state machine requests.
 */
import type {
  ChunkReceiveEvent,
  ChunkTransfer,
  PublishOptions,
  StateChunkStore,
  StateManifest,
  StateProgress,
} from '../../../ports/group/shared-state.ts';
import type { BulkLink } from '../../../ports/transport.ts';
import { BulkStateDistributor } from '../../../protocols/sync/state/bulk-state.ts';
import type { BulkStateEffect, BulkStateInput } from '../../../protocols/sync/state/types.ts';
import { assert } from '../../../util/assert.ts';
import type { Completion } from '../../../util/errors.ts';
import type { ActorContext } from '../../host/system.ts';
import type { HostsChangedMessage } from '../../membership/actor-body.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import { decodeState, encodeState } from './wire.ts';

/**
 * A request to send a named blob of state to other hosts. Only one per name may be in progress. If
 * `tell` returns `full` or `dead`, the sender must complete `done` itself.
 */
interface PublishRequest extends Pick<PublishOptions, 'to' | 'onProgress'> {
  readonly type: 'publish';
  readonly manifest: StateManifest;
  readonly done: Completion<readonly StateProgress[]>;
}

export type BulkStateActorMessage =
  | PeerEvent
  | HostsChangedMessage
  | PublishRequest
  | Exclude<BulkStateInput, { type: 'publish' | 'received' | 'linkUp' | 'linkDown' }>;

/**
 * Which kind of data a bulk state transfer carries: the embedding application's (`state`) or Raft
 * snapshots (`catch-up`). Each kind has its own directory, message route and limits.
 */
export type StateNamespace = 'state' | 'catch-up';

type Context = ActorContext<BulkStateActorMessage>;

export class BulkStateActor {
  readonly #dependencies: ProtocolDependencies;
  readonly #shelf: StateChunkStore;
  readonly #namespace: StateNamespace;
  readonly #core: BulkStateDistributor;
  readonly #links = new Map<string, BulkLink>();
  readonly #publishRequestByName = new Map<string, PublishRequest>();
  readonly #transfers = new Map<ChunkTransfer, { verify?(): void; close(): void }>();
  #hosts: ReadonlySet<string> = new Set();

  constructor(dependencies: ProtocolDependencies, shelf: StateChunkStore, space: StateNamespace) {
    this.#namespace = space;
    this.#dependencies = dependencies;
    this.#shelf = shelf;
    this.#core = new BulkStateDistributor(
      dependencies.self,
      dependencies.random.stream(space),
      (peer) => dependencies.view.dataProblemOf(peer),
    );
  }

  receive(message: BulkStateActorMessage, context: Context): void {
    const input = this.#inputOf(message);
    if (input === null) return;
    for (const effect of this.#core.step({ nowUs: context.nowUs(), ...input }))
      this.#perform(effect, context);
  }

  close(): void {
    for (const transfer of this.#transfers.values()) transfer.close();
  }

  #inputOf(event: BulkStateActorMessage): BulkStateInput | null {
    switch (event.type) {
      case 'hosts':
        this.#hosts = new Set(this.#dependencies.group.hosts());
        return null;
      case 'envelope': {
        const message = decodeState(event.envelope.body ?? new Uint8Array());
        return message && this.#hosts.has(event.peer)
          ? { type: 'received', from: event.peer, message }
          : null;
      }
      case 'linkUp':
        this.#links.set(event.peer, event.bulk);
        return event;
      case 'linkDown':
        this.#links.delete(event.peer);
        return event;
      case 'publish':
        this.#publishRequestByName.set(event.manifest.name, event);
        return event;
      case 'withdraw':
        this.#publishRequestByName.delete(event.name);
        return event;
      default:
        return event;
    }
  }

  #perform(effect: BulkStateEffect, context: Context): void {
    const { send, group, view, log } = this.#dependencies;
    switch (effect.type) {
      case 'send':
        return context.effect(() => send(effect.to, encodeState(effect.message)));
      case 'needLink':
        return context.effect(() => group.needLink(effect.peer));
      case 'setTimer':
        return context.setTimer('beat', effect.atUs, { type: 'beat' });
      case 'begin': {
        const { manifest } = effect;
        return this.#shelf.begin(
          manifest,
          context.completion((outcome) => ({ type: 'begun', manifest, outcome })),
        );
      }
      case 'commit': {
        const { manifest } = effect;
        return this.#shelf.commit(
          manifest,
          context.completion((outcome) => ({ type: 'committed', manifest, outcome })),
        );
      }
      case 'receive':
      case 'serve':
        return this.#open(effect.type, effect.transfer, context);
      case 'verify':
        return this.#transfers.get(effect.transfer)?.verify?.();
      case 'close':
        this.#transfers.get(effect.transfer)?.close();
        return void this.#transfers.delete(effect.transfer);
      case 'arrived': {
        if (this.#namespace !== 'state') return;
        const { origin, name } = effect.manifest;
        return context.effect(() => view.events$.next({ type: 'state', origin, name }));
      }
      case 'refused':
        return log({ peer: effect.peer, code: effect.error.code }, effect.error.message);
      case 'progress':
        return this.#publishRequestByName.get(effect.name)?.onProgress?.(effect.progress);
      case 'published':
        this.#publishRequestByName.get(effect.name)?.done(effect.outcome);
        return void this.#publishRequestByName.delete(effect.name);
    }
  }

  #open(direction: 'receive' | 'serve', transfer: ChunkTransfer, context: Context): void {
    const link = this.#links.get(transfer.peer);
    assert(link !== undefined, 'the core opens transfers only on links that are up');
    if (direction === 'serve') {
      const onServed = context.completion<void>(() => ({ type: 'served', transfer }));
      this.#transfers.set(transfer, this.#shelf.serve(link, transfer, onServed));
    } else {
      const tell = context.listener<ChunkReceiveEvent>((event) => ({
        type: 'receiveEvent',
        transfer,
        event,
      }));
      this.#transfers.set(transfer, this.#shelf.receiveChunk(link, transfer, tell));
    }
  }
}
