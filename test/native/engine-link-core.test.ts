import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type LinkAck, LinkReceiveCore, LinkSendCore } from '../../src/native.ts';
import { fc } from '../util/fast-check.ts';

const CHUNK_BYTES = 100;
const WINDOW_BYTES = 450;
const PAGES = 6;
const STREAMS = 3;

/**
 * Returns a stream's next chunk as the engine would, lost chunks first. Null if nothing may be
 * sent.
 */
function pullFrom(sender: LinkSendCore, stream: number, isBound = false) {
  const lost = sender.pullReinjection(stream);
  if (lost !== 0) return { seq: lost, reinjected: true };
  if (!sender.mayStage(CHUNK_BYTES)) return null;
  const seq = sender.reserve(CHUNK_BYTES, stream);
  if (isBound) sender.bind(seq);
  sender.built(seq, CHUNK_BYTES);
  return { seq, reinjected: false };
}

/** Delivers a chunk, and returns the pages that it may write. */
function deliverChunk(receiver: LinkReceiveCore, seq: number, pages: readonly number[]): number[] {
  const offer = receiver.offered(seq, CHUNK_BYTES);
  if (offer === 'duplicate') return [];
  assert.equal(offer, 'new');
  const written = pages.filter((page) => receiver.admitPage(page, seq));
  receiver.markWritten(seq);
  return written;
}

/**
 * A deliberately simple model: the set of chunks written, and the newest sequence number of every
 * page.
 */
class Model {
  readonly writtenSeqs = new Set<number>();
  readonly pages: number[] = new Array(PAGES).fill(0);

  cumulative(): number {
    let seq = 0;
    while (this.writtenSeqs.has(seq + 1)) seq += 1;
    return seq;
  }

  /** Returns the pages that this chunk may write. */
  deliverChunk(seq: number, pages: readonly number[]): number[] {
    if (this.writtenSeqs.has(seq)) return [];
    this.writtenSeqs.add(seq);
    const written = pages.filter((page) => (this.pages[page] ?? 0) < seq);
    for (const page of written) this.pages[page] = seq;
    return written;
  }
}

const pagesOf = (seq: number): number[] => [seq % PAGES, (seq * 5 + 1) % PAGES].sort();

const step = fc.record({
  kind: fc.constantFrom(
    ...(['pull', 'pullBound', 'deliver', 'duplicate', 'ack', 'oldAck', 'streamDown'] as const),
    'settled',
  ),
  stream: fc.nat(STREAMS - 1),
  pick: fc.nat(1000),
});

test('every chunk is written exactly once under any order of chunks, acks, duplicates and stream failures', () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 120 }), (steps) => {
      const sender = new LinkSendCore(WINDOW_BYTES);
      const receiver = new LinkReceiveCore(WINDOW_BYTES, PAGES);
      const model = new Model();
      const wires: number[][] = Array.from({ length: STREAMS }, () => []);
      const acks: LinkAck[] = [];
      const delivered: number[] = [];
      const released = new Set<number>();
      /**
       * Both map a chunk's sequence number to the stream whose NIC writes its pages. The second has
       * the chunks whose stream is down.
       */
      const bound = new Map<number, number>();
      const held = new Map<number, number>();
      let staged = 0;

      const pull = (stream: number, isBound = false): void => {
        const pulled = pullFrom(sender, stream, isBound);
        if (pulled === null) return;
        const { seq, reinjected } = pulled;
        assert.ok(!released.has(seq), 'a released chunk was sent again');
        assert.ok(!held.has(seq), 'a chunk went another way while a card might still write it');
        if (!reinjected) {
          if (isBound) bound.set(seq, stream);
          staged += 1;
          assert.equal(seq, staged);
          const outstanding = staged - released.size;
          const credit = acks.at(-1)?.creditBytes ?? 0;
          const within =
            outstanding * CHUNK_BYTES <= WINDOW_BYTES && staged * CHUNK_BYTES <= credit;
          assert.ok(within || outstanding === 1, 'sent beyond window or credit');
        }
        wires[stream]?.push(seq);
      };
      const deliver = (seq: number): void => {
        const pages = pagesOf(seq).filter((page, index, all) => all.indexOf(page) === index);
        assert.deepEqual(deliverChunk(receiver, seq, pages), model.deliverChunk(seq, pages));
        const ack = receiver.ack();
        assert.equal(ack.cumulative, model.cumulative());
        assert.equal(ack.creditBytes, model.cumulative() * CHUNK_BYTES + WINDOW_BYTES);
        assert.deepEqual(
          ack.written,
          [...model.writtenSeqs].filter((s) => s > ack.cumulative).sort((a, b) => a - b),
        );
        acks.push(ack);
        delivered.push(seq);
      };
      const acknowledge = (ack: LinkAck): void => {
        const seqs = sender.acked(ack.cumulative, ack.creditBytes, ack.written);
        assert.ok(seqs !== null);
        for (const seq of seqs) {
          assert.ok(model.writtenSeqs.has(seq), 'released what never landed');
          assert.ok(!released.has(seq), 'released twice');
          released.add(seq);
        }
      };
      const streamDown = (stream: number): void => {
        wires[stream]?.splice(0);
        for (const [seq, by] of bound) if (by === stream) held.set(seq, by);
        sender.streamDown(stream);
      };
      const settled = (stream: number): void => {
        for (const [seq, by] of held) if (by === stream) held.delete(seq) && bound.delete(seq);
        sender.settled(stream);
      };

      for (const { kind, stream, pick } of steps) {
        const wire = wires[stream] ?? [];
        if (kind === 'pull') pull(stream);
        else if (kind === 'pullBound') pull(stream, true);
        else if (kind === 'streamDown') streamDown(stream);
        else if (kind === 'settled') settled(stream);
        else if (kind === 'deliver' && wire.length > 0) deliver(wire.shift() ?? 0);
        else if (kind === 'duplicate' && delivered.length > 0) {
          deliver(delivered[pick % delivered.length] ?? 1);
        } else if (kind === 'ack' && acks.length > 0) acknowledge(acks.at(-1) as LinkAck);
        else if (kind === 'oldAck' && acks.length > 0)
          acknowledge(acks[pick % acks.length] as LinkAck);
      }
      // Whatever happened before, one working stream must be enough to finish. The two sides never
      // deadlock.
      for (let s = 0; s < STREAMS; s++) streamDown(s);
      for (let s = 0; s < STREAMS; s++) settled(s);
      const goal = staged + 3;
      for (let round = 0; released.size < goal; round++) {
        assert.ok(round < 2000, 'both sides wait');
        if (staged < goal || released.size < staged) pull(0);
        for (const seq of (wires[0] ?? []).splice(0)) deliver(seq);
        if (acks.length > 0) acknowledge(acks.at(-1) as LinkAck);
      }
      assert.ok(staged >= goal);
    }),
    { numRuns: 300 },
  );
});

const CREDIT = 10 * WINDOW_BYTES;

function credited(): LinkSendCore {
  const sender = new LinkSendCore(WINDOW_BYTES);
  sender.acked(0, CREDIT, []);
  return sender;
}

test('an acknowledgement of a chunk that was never sent is rejected', () => {
  assert.equal(credited().acked(1, 0, []), null);
});

test('a cumulative or selective acknowledgement of a chunk that is still being built is rejected', () => {
  const sender = credited();
  assert.equal(sender.reserve(200, 0), 1);
  assert.equal(sender.acked(1, CREDIT, []), null);
  assert.equal(sender.acked(0, CREDIT, [1]), null);
  assert.equal(sender.streamDown(0), 0);
  sender.built(1, CHUNK_BYTES);
  assert.deepEqual(sender.acked(1, CREDIT, []), [1]);
});

test('a delayed acknowledgement does not release the newer chunk that reuses its slot', () => {
  const SLOTS = 1024;
  const sender = credited();
  for (let seq = 1; seq <= SLOTS + 1; seq += 1) {
    pullFrom(sender, 0);
    sender.acked(seq, CREDIT, []);
  }
  assert.equal(sender.reserve(1, 0), SLOTS + 2);
  assert.deepEqual(sender.acked(0, CREDIT, [2]), []);
});

test("a failed stream's zero-copy chunk is resent only if still unacknowledged once the stream's remote end is gone", () => {
  const sender = credited();
  for (const seq of [1, 2]) assert.equal(pullFrom(sender, 0, true)?.seq, seq);
  assert.equal(sender.streamDown(0), 0);
  assert.deepEqual(pullFrom(sender, 1), { seq: 3, reinjected: false });
  assert.equal(sender.settled(1), 0);
  assert.deepEqual(sender.acked(0, CREDIT, [2]), [2]);
  assert.equal(sender.settled(0), 1);
  assert.deepEqual(pullFrom(sender, 1), { seq: 1, reinjected: true });
  assert.equal(sender.streamDown(1), 2, 'nothing holds a copy back');
});

test('window space that a chunk reserved but did not use is freed once the chunk is built', () => {
  const sender = credited();
  sender.reserve(400, 0);
  assert.ok(!sender.mayStage(400));
  sender.built(1, 50);
  assert.ok(sender.mayStage(400));
});

test('a limit on outstanding bytes holds back new chunks, but always allows the first unacknowledged one', () => {
  const sender = credited();
  sender.limitOutstanding(CHUNK_BYTES / 2);
  assert.equal(pullFrom(sender, 0)?.seq, 1);
  assert.equal(pullFrom(sender, 0), null);
  sender.limitOutstanding(WINDOW_BYTES);
  assert.equal(pullFrom(sender, 0)?.seq, 2);
});

test('a chunk whose sequence number is zero or too far ahead is rejected', () => {
  const receiver = new LinkReceiveCore(WINDOW_BYTES, PAGES);
  for (const seq of [5000, 0]) assert.equal(receiver.offered(seq, 1), 'impossible');
});

test('a chunk that arrives late does not overwrite pages written by a newer chunk', () => {
  const receiver = new LinkReceiveCore(WINDOW_BYTES, PAGES);
  assert.deepEqual(deliverChunk(receiver, 2, [3, 4]), [3, 4]);
  assert.deepEqual(deliverChunk(receiver, 1, [2, 3]), [2], 'page 3 has newer content');
});

test('when a block of zeros and a single page overlap, the newer data wins, whichever arrives first', () => {
  const receiver = new LinkReceiveCore(WINDOW_BYTES, 1024);
  for (const seq of [1, 2, 3]) assert.equal(receiver.offered(seq, 1), 'new');
  assert.equal(receiver.admitPage(511, 3), true);
  assert.equal(receiver.admitBlock(0, 2), false, 'page 511 has newer content');
  assert.equal(receiver.admitPage(0, 1), true, 'a refused block records nothing');
  assert.equal(receiver.admitBlock(512, 2), true);
  assert.deepEqual([receiver.admitPage(600, 1), receiver.admitPage(600, 3)], [false, true]);
});

test('calling the send or receive core in violation of a precondition fails an assertion', () => {
  const receiver = new LinkReceiveCore(WINDOW_BYTES, PAGES);
  assert.throws(() => receiver.admitPage(0, 1), /only a claimed chunk writes/);
  assert.throws(() => deliverChunk(receiver, 1, [PAGES]), /a page lies in its region/);
  receiver.markWritten(1);
  assert.throws(() => receiver.markWritten(1), /written only once/);
  const sender = credited();
  assert.throws(() => sender.built(1, 1), /built once/);
  assert.throws(() => sender.built(sender.reserve(1, 0), 2), /fits its reservation/);
  sender.built(1, 1);
  assert.throws(() => sender.bind(1), /marked zero-copy before it is sent/);
});
