/** The channel between the embedder's actors on two hosts, under any interleaving and any bytes. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { ActorChannel } from '../../src/protocols/messaging/channel.ts';
import {
  type ChannelEffect,
  type ChannelInput,
  MESSAGE_BYTES_MAX,
} from '../../src/protocols/messaging/types.ts';
import {
  MEASUREMENT_PERIOD_US,
  WINDOW_BYTES_MAX,
  WINDOW_BYTES_MIN,
} from '../../src/protocols/messaging/window-size.ts';
import { fc } from '../util/fast-check.ts';

const UP = { type: 'linkUp' } as const;

/** A channel whose clock moves only when a test advances it. */
class Channel extends ActorChannel {
  nowUs = 0;

  override step(input: ChannelInput): readonly ChannelEffect[] {
    return super.step(input, this.nowUs);
  }
}

/** One host. A message and its reply carry the number of the ask in every byte. */
class End {
  readonly channel = new Channel();
  /** The frames on their way to the other end. */
  wire: Uint8Array[] = [];
  readonly unanswered: Extract<ChannelEffect, { type: 'deliver' }>[] = [];
  readonly delivered: number[] = [];
  /** The size of each open ask. */
  readonly open = new Map<number, number>();
  #asks = 0;

  ask(sizeBytes: number): void {
    this.#asks += 1;
    this.open.set(this.#asks, sizeBytes);
    const payload = new Uint8Array(sizeBytes).fill(this.#asks);
    this.step({ type: 'send', subject: { actor: 'a', ask: this.#asks }, payload });
  }

  answer(): void {
    const oldest = this.unanswered.shift();
    if (oldest !== undefined) this.step({ ...oldest, type: 'answer', answer: oldest.payload });
  }

  receive(from: End): void {
    const frame = from.wire.shift();
    if (frame !== undefined) this.step({ type: 'frame', frame });
  }

  step(input: ChannelInput): void {
    for (const effect of this.channel.step(input)) {
      if (effect.type === 'transmit') this.wire.push(effect.frame);
      if (effect.type === 'lost') this.open.clear();
      if (effect.type === 'deliver') {
        assert.ok(effect.subject.ask > (this.delivered.at(-1) ?? 0), 'in order, and at most once');
        this.delivered.push(effect.subject.ask);
        this.unanswered.push(effect);
      }
      if (effect.type === 'answered') {
        const { ask } = effect.subject;
        const sizeBytes = this.open.get(ask) ?? assert.fail('an answer to an ask that is not open');
        this.open.delete(ask);
        if (!(effect.answer instanceof Uint8Array)) assert.equal(input.type, 'linkDown');
        else assert.ok(Buffer.alloc(sizeBytes, ask).equals(effect.answer));
      }
    }
    // Besides the window, a few frames may be on their way that only return credit.
    assert.ok(this.wireBytes <= WINDOW_BYTES_MAX + 1024);
  }

  get wireBytes(): number {
    return this.wire.reduce((sum, { length }) => sum + length, 0);
  }
}

const size = fc.oneof(fc.nat(40), fc.integer({ min: 12_000, max: 12_400 }), fc.nat(200_000));
const action = fc.oneof(
  { weight: 12, arbitrary: fc.constantFrom('receive' as const, 'answer' as const) },
  { weight: 6, arbitrary: size },
  { weight: 2, arbitrary: fc.constant('wait' as const) },
  { weight: 1, arbitrary: fc.constant('reconnect' as const) },
);

test('requests arrive in order, at most once and within the window, and each gets its own reply', () => {
  const steps = fc.array(fc.tuple(fc.boolean(), action), { maxLength: 150, size: 'max' });
  const property = fc.property(steps, (actions) => {
    const [a, b] = [new End(), new End()];
    const reconnect = (): void => {
      for (const end of [a, b]) {
        end.step({ type: 'linkDown' });
        end.wire = [];
        end.step(UP);
      }
    };
    reconnect();
    for (const [isA, what] of actions) {
      const [end, other] = isA ? [a, b] : [b, a];
      if (what === 'receive') end.receive(other);
      else if (what === 'answer') end.answer();
      else if (what === 'reconnect') reconnect();
      else if (what === 'wait') end.channel.nowUs += MEASUREMENT_PERIOD_US;
      else end.ask(what);
    }
    while ([a, b].some(({ wire, unanswered }) => wire.length + unanswered.length > 0)) {
      a.receive(b);
      b.receive(a);
      a.answer();
      b.answer();
    }
    assert.deepEqual([a.open.size, b.open.size], [0, 0]);
  });
  fc.assert(property);
});

/** Floods a link, and returns the bytes in flight after each round trip. */
function windowsOver(roundTripsUs: readonly number[]): readonly number[] {
  const [a, b] = [new End(), new End()];
  for (const end of [a, b]) end.step(UP);
  for (let count = 0; count < 4; count += 1) a.ask(MESSAGE_BYTES_MAX);
  return roundTripsUs.map((roundTripUs) => {
    a.channel.nowUs += roundTripUs;
    while (a.wire.length > 0) b.receive(a);
    while (b.wire.length > 0) a.receive(b);
    return Math.round(a.wireBytes / 1024) * 1024;
  });
}

test('the flow-control window grows only on a fast link, and shrinks to its minimum after one slow round trip', () => {
  const [fast, slow] = [Array(6).fill(100), Array(3).fill(66_000)];
  assert.deepEqual(windowsOver(slow), Array(3).fill(WINDOW_BYTES_MIN));
  const windows = windowsOver([...fast, ...slow]);
  assert.deepEqual(windows.slice(5), [WINDOW_BYTES_MAX, ...Array(3).fill(WINDOW_BYTES_MIN)]);
});

test('small messages in flight are limited to the minimum flow-control window, even on a fast link', () => {
  const [a, b] = [new End(), new End()];
  for (const end of [a, b]) end.step(UP);
  a.ask(MESSAGE_BYTES_MAX);
  while (a.wire.length + b.wire.length > 0) {
    b.receive(a);
    a.receive(b);
  }
  for (let count = 0; count < 1000; count += 1) a.ask(1);
  assert.ok(a.wire.length <= 128, `${a.wire.length} frames`);
});

function linked(): Channel {
  const channel = new Channel();
  channel.step(UP);
  return channel;
}

function frameOf(frame: dwcp.IActorFrame): ChannelInput {
  return { type: 'frame', frame: dwcp.ActorFrame.encode(frame).finish() };
}

function codesOf(effects: readonly ChannelEffect[]): readonly string[] {
  return effects.flatMap((effect) => {
    if (effect.type === 'lost') return effect.refusal.code;
    return effect.type === 'answered' && 'code' in effect.answer ? effect.answer.code : [];
  });
}

const SEND = { type: 'send', subject: { actor: 'a', ask: 1 }, payload: Uint8Array.of(1) } as const;

test('arbitrary bytes from a peer never make the channel throw', () => {
  const record = fc
    .record(
      { kind: fc.nat(3), actor: fc.string(), ask: fc.maxSafeNat(), code: fc.string() },
      { requiredKeys: [] },
    )
    .map((fields) => dwcp.ActorRecord.encode(fields).finish());
  const pieces = fc.array(fc.oneof(record, fc.uint8Array()));
  const input = fc.oneof(
    fc.uint8Array().map((frame): ChannelInput => ({ type: 'frame', frame })),
    fc.record({ pieces, isCut: fc.boolean(), credit: fc.constantFrom(0, 0, 1) }).map(frameOf),
  );
  const property = fc.property(fc.array(input), (inputs) => {
    const channel = linked();
    for (const effect of inputs.flatMap((each) => channel.step(each))) {
      if (effect.type === 'deliver') assert.ok(effect.payload instanceof Uint8Array);
      assert.ok(codesOf([effect]).every((code) => code === 'ERR_DWCP_PROTOCOL'));
    }
  });
  fc.assert(property, { numRuns: 500 });
});

test('a peer that exceeds a limit is refused until it reconnects', () => {
  const endless = (pieceBytes: number, count: number): ChannelInput[] =>
    Array(count).fill(frameOf({ pieces: [new Uint8Array(pieceBytes)], isCut: true }));
  const longName = dwcp.ActorRecord.encode({ actor: 'a'.repeat(129) }).finish();
  for (const inputs of [
    [frameOf({ credit: 1 })],
    [frameOf({ pieces: [longName] })],
    endless(WINDOW_BYTES_MAX, 1),
    endless(1, 1000),
    endless(4000, Math.ceil(MESSAGE_BYTES_MAX / 4000) + 1),
  ]) {
    const channel = linked();
    const effects = [...inputs, SEND].flatMap((input) => channel.step(input));
    assert.deepEqual(codesOf(effects), ['ERR_DWCP_PROTOCOL', 'ERR_DWCP_PROTOCOL']);
    channel.step({ type: 'linkDown' });
    channel.step(UP);
    assert.equal(channel.step(SEND)[0]?.type, 'transmit');
  }
});

test('a message fails after ten ticks without a link', () => {
  const channel = new Channel();
  const tick = (): readonly string[] => codesOf(channel.step({ type: 'tick' }));
  channel.step(SEND);
  assert.deepEqual(Array.from({ length: 9 }, tick).flat(), []);
  channel.step(SEND);
  assert.deepEqual(channel.step({ type: 'linkDown' }), [], 'a failed dial ends no wait');
  assert.deepEqual(tick(), ['ERR_DWCP_PEER_UNREACHABLE']);
  assert.ok(channel.isWaiting);
});

test('a reply that does not fit in the send queue is replaced by a refusal', () => {
  const [asker, answerer] = [new Channel(), linked()];
  asker.step(UP);
  const answer = new Uint8Array(MESSAGE_BYTES_MAX);
  const effects = Array.from({ length: 17 }, (_, index) =>
    answerer.step({ type: 'answer', session: 1, subject: { actor: 'a', ask: index + 1 }, answer }),
  ).flat();
  const carry = (to: Channel, effect: ChannelEffect): readonly ChannelEffect[] =>
    effect.type === 'transmit' ? to.step({ type: 'frame', frame: effect.frame }) : [];
  const answers: ChannelEffect[] = [];
  for (const effect of effects) {
    for (const result of carry(asker, effect)) {
      effects.push(...carry(answerer, result));
      if (result.type === 'answered') answers.push(result);
    }
  }
  assert.equal(answers.length, 17);
  assert.deepEqual(codesOf(answers), ['ERR_DWCP_LIMIT', 'ERR_DWCP_LIMIT']);
});
