/**
 * Drives the production sender logic (`native/core`) over simulated queue pairs, with the same
 * calls as `native/engine/transfer/zero_copy_transfer.cc` and `native/engine/link.cc`. Chunks that
 * cannot use RDMA are copied over TCP.
 */
import { HeldPaths, LinkSendCore, PageBatches } from '../../src/native.ts';
import { assert } from '../../src/util/assert.ts';
import type { RdmaWatch } from '../checkers/rdma/watch.ts';
import {
  CHUNK_BYTES,
  type Grant,
  PAGES_PER_CHUNK,
  type ToDestination,
  type ToSource,
} from './messages.ts';
import type { RdmaNic } from './nic.ts';
import type { Chunk, QueuePair } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

const TCP_PATH = 0;
const TICK_US = 20_000;

export interface SenderContext {
  readonly nic: RdmaNic;
  readonly region: RdmaRegion;
  readonly watch: RdmaWatch;
  readonly windowBytes: number;
  readonly send: (message: ToDestination) => void;
  readonly onBatchWritten: () => void;
  readonly pathLost: () => void;
}

interface Staged {
  readonly pages: readonly number[];
  readonly named: number;
  isZeroCopy: boolean;
}

export class RdmaSender {
  readonly #context: SenderContext;
  readonly #core: LinkSendCore;
  readonly #batches: PageBatches;
  readonly #heldPaths = new HeldPaths();
  /** The paths that are up, each with our own queue pair. */
  readonly #paths = new Map<number, Grant>();
  readonly #staged = new Map<number, Staged>();
  #lastCompleted = 0;
  #isOnTcp = false;
  #isClosed = false;

  constructor(context: SenderContext) {
    this.#context = context;
    this.#core = new LinkSendCore(context.windowBytes);
    this.#core.acked(0, context.windowBytes, []);
    this.#batches = new PageBatches(context.region.memory.pageCount);
    this.#tick();
  }

  send(pages: readonly number[]): void {
    this.#batches.add(pages, this.#core.lastSeq());
    this.#advance();
  }

  open({ path, pair: theirs, key }: Grant): void {
    const pair = this.#context.nic.queuePair();
    pair.onEvent = (event) => {
      if (event.type !== 'completed' || event.status !== 'ok') return this.#onPathDown(path);
      const { seq } = event.work;
      this.#sometimes(
        'completions came in another order than their chunks',
        seq < this.#lastCompleted,
      );
      this.#lastCompleted = seq;
    };
    pair.toInit();
    connect(pair, theirs);
    // The peer's process may have exited meanwhile. Our queue pair then gets no answers.
    if (!theirs.isDestroyed && theirs.state === 'INIT') connect(theirs, pair);
    this.#paths.set(path, { path, pair, key });
  }

  receive(message: ToSource): void {
    if (message.type === 'grant') this.open(message.grant);
    if (message.type === 'closed') this.#onPathDown(message.path);
    if (message.type === 'ack') this.#onAck(message);
    if (message.type === 'refused') {
      assert(this.#batches.refused(message.first, message.pages), 'only named pages are refused');
    }
    if (message.type === 'pathGone' && this.#heldPaths.gone(message.path) !== null) {
      this.#sometimes('the destination said that a queue pair was drained', true);
      this.#core.settled(message.path);
    }
    this.#advance();
  }

  /**
   * Destroys the queue pairs before deregistering the region, because the NIC may still be reading
   * it.
   */
  close(): void {
    const { nic, region } = this.#context;
    this.#isClosed = true;
    this.#sometimes('a session ended with work outstanding', this.#staged.size > 0);
    for (const { pair } of this.#paths.values()) nic.destroy(pair, () => {});
    this.#paths.clear();
    nic.deregister(region, () => {});
  }

  #onAck({ ack, refused }: ToSource & { readonly type: 'ack' }): void {
    const released = this.#core.acked(ack.cumulative, ack.creditBytes, ack.written);
    assert(released !== null, 'only sent chunks are acknowledged');
    for (const seq of released) {
      const { pages, named, isZeroCopy } = this.#staged.get(seq) as Staged;
      this.#staged.delete(seq);
      this.#batches.released(pages.length, named);
      if (isZeroCopy) this.#batches.endZeroCopy();
    }
    this.#batches.told(refused);
  }

  #onPathDown(path: number): void {
    const ours = this.#paths.get(path);
    if (ours === undefined) return;
    this.#paths.delete(path);
    this.#context.nic.destroy(ours.pair, () => {});
    this.#core.streamDown(path);
    if (this.#core.holdsBack(path)) this.#heldPaths.hold(path);
    this.#context.pathLost();
    this.#advance();
  }

  #tick(): void {
    if (this.#isClosed) return;
    const { host } = this.#context.nic;
    const due = (): number | null => this.#heldPaths.nextAsk(host.world.nowUs);
    for (let path = due(); path !== null; path = due())
      this.#context.send({ type: 'pathAsk', path });
    host.after(TICK_US, 'tick', () => this.#tick());
  }

  #advance(): void {
    const core = this.#core;
    for (let left = this.#batches.takeWrittenChunks(core.cumulative()); left > 0; left -= 1)
      this.#context.onBatchWritten();
    for (
      let seq = core.pullReinjection(TCP_PATH);
      seq !== 0;
      seq = core.pullReinjection(TCP_PATH)
    ) {
      const staged = this.#staged.get(seq) as Staged;
      if (staged.isZeroCopy) this.#batches.endZeroCopy();
      staged.isZeroCopy = false;
      this.#post(seq, staged.pages, null);
    }
    while (this.#batches.hasWork() && core.mayStage(CHUNK_BYTES)) this.#build();
  }

  #build(): void {
    const paths = [...this.#paths.values()];
    const inTurn = paths[this.#core.lastSeq() % paths.length] ?? null;
    this.#sometimes('pages came back from TCP', this.#isOnTcp && inTurn !== null);
    this.#isOnTcp = inTurn === null;
    this.#sometimes('pages fell back to TCP', this.#isOnTcp);
    const way = this.#batches.mayWriteZeroCopy() ? inTurn : null;
    const isZeroCopy = way !== null;
    if (isZeroCopy) this.#batches.beginZeroCopy();
    const pages = this.#batches.take(PAGES_PER_CHUNK);
    const seq = this.#core.reserve(CHUNK_BYTES, way?.path ?? TCP_PATH);
    if (isZeroCopy) this.#core.bind(seq);
    this.#core.built(seq, CHUNK_BYTES);
    const named = isZeroCopy ? pages.length : 0;
    this.#batches.built(named, seq);
    this.#staged.set(seq, { pages, named, isZeroCopy });
    this.#post(seq, pages, way);
  }

  /**
   * Posts the pages and then the doorbell on the same queue pair. If `way` is null, the chunk is
   * copied over TCP.
   */
  #post(seq: number, pages: readonly number[], way: Grant | null): void {
    const { region: from, watch, send } = this.#context;
    const chunk: Chunk = { seq, pages, versions: pages.map((page) => from.memory.read(page)) };
    watch.posted(from.session, chunk, way !== null);
    if (way === null) return send({ type: 'copy', chunk });
    const writes = pages.map((page) => ({ type: 'write', from, to: way.key, page, seq }) as const);
    way.pair.postSend([...writes, { type: 'ring', ...chunk }]);
  }

  #sometimes(label: string, hit: boolean): void {
    this.#context.nic.host.world.sometimes(label, hit);
  }
}

function connect(pair: QueuePair, peer: QueuePair): void {
  pair.toRtr(peer);
  pair.toRts();
}
