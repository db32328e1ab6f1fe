import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeHeader } from '../../src/actors/embedder/streams/header.ts';
import {
  decodeStreamMessage,
  encodeStreamMessage,
} from '../../src/actors/embedder/streams/wire.ts';
import { failure } from '../../src/protocols/streams/failures.ts';
import { StreamsCore } from '../../src/protocols/streams/streams.ts';
import {
  type LocalStreamEndpoint,
  STREAM_LIMITS,
  type StreamMessage,
  type StreamsEffect,
  type StreamsInput,
} from '../../src/protocols/streams/types.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';

const SECOND_US = 1_000_000;
const WRITER: LocalStreamEndpoint = { peer: 'b', side: 'writer', id: 7 };
const READER: LocalStreamEndpoint = { peer: 'a', side: 'reader', id: 7 };
const OPEN = { type: 'open', end: WRITER, name: 'x', linkWaitMs: 10_000 } as const;

class Host {
  readonly effects: StreamsEffect[] = [];
  readonly outbox: StreamMessage[] = [];
  dataProblem: DwcpError | null = null;
  readonly #core: StreamsCore;

  constructor(self: string, ...linked: string[]) {
    const always = (): boolean => true;
    this.#core = new StreamsCore({
      self,
      linkLossGraceMs: 60_000,
      hasHandler: always,
      isMember: always,
      dataProblemOf: () => this.dataProblem,
    });
    for (const peer of linked) this.step({ type: 'linkUp', peer });
  }

  step(input: StreamsInput, nowUs = 0): void {
    for (const effect of this.#core.step(input, nowUs)) {
      if (effect.type === 'send') this.outbox.push(effect.message);
      else this.effects.push(effect);
    }
  }

  count(type: StreamsEffect['type']): number {
    return this.effects.filter((effect) => effect.type === type).length;
  }

  results(): readonly string[] {
    return this.effects.flatMap((each) =>
      each.type === 'close' ? (each.error?.code ?? 'ok') : [],
    );
  }
}

const id = fc.nat({ max: 3 });
const messages: fc.Arbitrary<StreamMessage> = fc.oneof(
  fc.record({ id, type: fc.constantFrom('writing', 'reading', 'succeeded') }),
  fc.record({ id, type: fc.constant('opening'), name: fc.constantFrom('x', 'dépôt/1') }),
  fc.record({
    id,
    type: fc.constant('opening'),
    name: fc.constant('x'),
    header: fc.json({ maxDepth: 2 }),
  }),
  fc.record({ id, type: fc.constant('ended'), sizeBytes: fc.maxSafeNat() }),
  fc.record({
    id,
    type: fc.constantFrom('aborted', 'failed'),
    failure: fc.string().map((reason) => failure('ERR_DWCP_CLOSED', reason)),
  }),
) as fc.Arbitrary<StreamMessage>;

test('a stream opens once and succeeds at both ends, whichever messages are lost', () => {
  const property = fc.property(fc.array(fc.boolean(), { maxLength: 30 }), (losses) => {
    const [a, b] = [new Host('a', 'b'), new Host('b', 'a')];
    const carry = (from: Host, peer: string, to: Host): void => {
      from.step({ type: 'beat' });
      for (const message of from.outbox.splice(0)) {
        if (losses.pop() !== true) to.step({ type: 'received', peer, message });
      }
    };
    a.step(OPEN);
    for (let round = 0, hasEnded = false; round < 40; round += 1) {
      carry(a, 'a', b);
      if (b.count('expect') > 0) b.step({ type: 'succeeded', end: READER });
      carry(b, 'b', a);
      if (hasEnded || a.count('write') === 0) continue;
      a.step({ type: 'ended', end: WRITER, sizeBytes: 5 });
      hasEnded = true;
    }
    assert.deepEqual([a.results(), b.results()], [['ok'], ['ok']]);
    assert.deepEqual([a.count('write'), b.count('read'), b.count('expect')], [1, 1, 1]);
  });
  fc.assert(property);
});

test('no peer message makes an unfinished stream succeed, or triggers an assertion failure', () => {
  const property = fc.property(fc.array(messages), (received) => {
    const host = new Host('a', 'b');
    host.step({ ...OPEN, end: { ...WRITER, id: 1 } });
    for (const message of received) host.step({ type: 'received', peer: 'b', message });
    host.step({ type: 'stop' });
    assert.equal(host.results().length, 1 + host.count('read'));
    assert.ok(!host.results().includes('ok'));
  });
  fc.assert(property);
});

test('a stream waits briefly for its first link, and for the grace period after a link failure', () => {
  for (const [wasUp, seconds] of [
    [false, 10],
    [true, 60],
  ] as const) {
    const host = wasUp ? new Host('a', 'b') : new Host('a');
    host.step(OPEN);
    host.step({ type: 'linkDown', peer: 'b' });
    // A failed attempt to reconnect does not restart the wait.
    host.step({ type: 'linkDown', peer: 'b' }, 5 * SECOND_US);
    host.step({ type: 'beat' }, seconds * SECOND_US - 1);
    assert.deepEqual([host.results(), host.count('needLink')], [[], 2]);
    host.step({ type: 'beat' }, seconds * SECOND_US);
    assert.deepEqual(host.results(), ['ERR_DWCP_PEER_UNREACHABLE']);
  }
});

test("when the reader resets a stream, the writer reports the reader's error instead of the reset", () => {
  const host = new Host('a', 'b');
  host.step(OPEN);
  host.step({ type: 'broke', end: WRITER, error: new DwcpError('ERR_DWCP_PROTOCOL', 'reset') });
  const cause = failure('ERR_DWCP_HANDLER_FAILED', 'a bug');
  host.step({ type: 'received', peer: 'b', message: { id: 7, type: 'failed', failure: cause } });
  assert.deepEqual(host.results(), [cause.code]);
});

test('incoming streams are limited for each peer and for the host', () => {
  const peers = [...'bcdefghijk'];
  const host = new Host('a', ...peers);
  const accepted = peers.map((peer) => {
    const before = host.count('read');
    for (let id = 0; id < 20; id += 1) {
      host.step({ type: 'received', peer, message: { id, type: 'opening', name: 'x' } });
    }
    return host.count('read') - before;
  });
  assert.deepEqual(accepted, [...Array(8).fill(STREAM_LIMITS.perPeer), 0, 0]);
  const last = host.outbox.at(-1);
  assert.equal(last?.type === 'failed' && last.failure.code, 'ERR_DWCP_LIMIT');
});

test('a stream message round-trips through its encoding, and a corrupted one is valid or dropped', () => {
  const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 });
  const property = fc.property(messages, damage, fc.uint8Array(), (message, changes, tail) => {
    const bytes = Uint8Array.from(encodeStreamMessage(message));
    assert.deepEqual(decodeStreamMessage(bytes), { ...message });
    for (const [at, byte] of changes) bytes[at % bytes.length] = byte;
    for (const damaged of [bytes, tail, Buffer.concat([bytes, tail])]) {
      const decoded = decodeStreamMessage(damaged);
      if (decoded === null) continue;
      assert.ok(Number.isSafeInteger(decoded.id));
      if (decoded.type === 'opening') encodeHeader(JSON.parse(decoded.header ?? 'null'));
      assert.equal(decodeStreamMessage(encodeStreamMessage(decoded))?.type, decoded.type);
    }
  });
  fc.assert(property, { numRuns: 500 });
});

test('a stream stops waiting for a link once its peer turns out not to be a cluster member', () => {
  let isMember = true;
  const options = {
    self: 'a',
    linkLossGraceMs: 60_000,
    hasHandler: () => true,
    isMember: () => isMember,
    dataProblemOf: () => null,
  };
  const core = new StreamsCore(options);
  const codesAfter = (input: StreamsInput) =>
    core.step(input, 0).flatMap((effect) => (effect.type === 'close' ? effect.error?.code : []));
  assert.deepEqual([...codesAfter(OPEN), ...codesAfter({ type: 'beat' })], []);
  isMember = false;
  assert.deepEqual(codesAfter({ type: 'beat' }), ['ERR_DWCP_PEER_UNKNOWN']);
});

test("a peer's header that is too large, too deeply nested or not JSON never reaches a handler", () => {
  const hostile = [
    '',
    '{',
    '1e999',
    `"${'é'.repeat(2048)}"`,
    `${'['.repeat(2000)}${']'.repeat(2000)}`,
  ];
  for (const header of hostile) {
    const bytes = encodeStreamMessage({ id: 1, type: 'opening', name: 'x', header });
    assert.equal(decodeStreamMessage(bytes), null, header.slice(0, 10));
  }
});

test('without a data connection a new stream fails at once, and an open one after its grace period', () => {
  const host = new Host('a', 'b');
  host.step(OPEN);
  host.dataProblem = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'port 7001 is closed');
  host.step({ ...OPEN, end: { ...WRITER, id: 8 } });
  for (const seconds of [1, 60]) host.step({ type: 'beat' }, seconds * SECOND_US);
  assert.equal(host.count('close'), 1);
  host.step({ type: 'beat' }, 61 * SECOND_US);
  const namesPort = (each: StreamsEffect) => each.type === 'close' && /7001/.test(`${each.error}`);
  assert.equal(host.effects.filter(namesPort).length, 2);
});
