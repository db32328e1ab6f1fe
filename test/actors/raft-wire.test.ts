import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { dwcp } from '#wire';
import { MessagePlausibilityGuard } from '../../src/actors/raft/guard.ts';
import {
  encodeProposals,
  encodeRaftMessage,
  encodeRejections,
} from '../../src/actors/raft/wire.ts';
import { decodeRaft, type RaftPayload } from '../../src/actors/raft/wire-decode.ts';
import type { Message } from '../../src/protocols/raft/data.ts';
import { founder } from '../../src/protocols/raft/fresh.ts';
import { createRaft } from '../../src/protocols/raft/raft.ts';
import type { Input } from '../../src/protocols/raft/types.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { asReceived } from '../../src/util/protobuf.ts';
import { fc } from '../util/fast-check.ts';
import { someMessage } from './raft-wire-messages.ts';

const ADDRESS = { group: 'g', peer: 2, self: 1 };

function decodeFrame(frame: Uint8Array, address = ADDRESS): Outcome<RaftPayload | null> {
  return decodeRaft(dwcp.Envelope.decode(frame), address);
}

function frameOf(message: Message): Uint8Array {
  return dwcp.Envelope.encode(encodeRaftMessage('g', message)).finish();
}

function refusal(raftMessage: dwcp.IRaftMessage, address = ADDRESS): string {
  const addressed = { group: 'g', from: 2, to: 1, term: 5, ...raftMessage };
  const frame = dwcp.Envelope.encode({ raftMessage: addressed }).finish();
  const outcome = decodeFrame(frame, address);
  assert.ok(!outcome.ok, 'it is refused');
  assert.equal(outcome.error.code, 'ERR_DWCP_PROTOCOL');
  return outcome.error.message;
}

/**
 * Normalises a value for comparison. Decoded entries are views into the frame, so their array class
 * may differ.
 */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return [...value];
  if (value instanceof Set) return [...value];
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, plain(each)]));
}

describe('the wire encoding of Raft', () => {
  it('round-trips every Raft message', () => {
    fc.assert(
      fc.property(someMessage(), (message) => {
        const outcome = decodeFrame(frameOf(message));
        assert.ok(outcome.ok, outcome.ok ? '' : outcome.error.message);
        assert.deepEqual(plain(outcome.value), plain({ type: 'message', message }));
      }),
      { numRuns: 2_000 },
    );
  });

  it('round-trips forwarded proposals and their rejections', () => {
    const proposals = [
      { requestId: 0, data: Uint8Array.of(1, 2) },
      { requestId: 7, data: new Uint8Array() },
    ];
    const sent = dwcp.Envelope.encode(encodeProposals('g', proposals)).finish();
    const there = decodeFrame(sent);
    assert.ok(there.ok);
    assert.deepEqual(plain(there.value), plain({ type: 'proposals', proposals, relayed: false }));
    const rejections = [
      { requestId: 7, code: 'notLeader' },
      { requestId: 9, code: 'tooLarge' },
    ] as const;
    for (const leader of [null, 3]) {
      const back = decodeFrame(
        dwcp.Envelope.encode(encodeRejections('g', leader, rejections)).finish(),
      );
      assert.ok(back.ok);
      assert.deepEqual(back.value, { type: 'rejections', leader, rejections });
    }
  });

  it('ignores the envelopes of other protocols', () => {
    const other = decodeRaft(asReceived(dwcp.Envelope, { linkPing: {} }), ADDRESS);
    assert.ok(other.ok && other.value === null);
  });
});

describe('a Raft message is refused', () => {
  it('if it is from another cluster, has a false sender, or is for another replica', () => {
    assert.match(refusal({ group: 'h', timeoutNow: {} }), /another cluster, "h"/);
    assert.match(refusal({ from: 3, timeoutNow: {} }), /claims to be from replica 3/);
    assert.match(refusal({ to: 3, timeoutNow: {} }), /for replica 3/);
  });

  it('if it has no body or a number out of range', () => {
    assert.match(refusal({}), /an unknown type/);
    assert.match(refusal({ term: 0, timeoutNow: {} }), /term 0/);
    assert.match(refusal({ term: 2 ** 52, timeoutNow: {} }), /term/);
    assert.match(refusal({ heartbeatReply: 2 ** 60 }), /round/);
  });

  it('if it has impossible log entries or contradicts itself', () => {
    const previous = { index: 4, term: 3 };
    const append = (appendRequest: dwcp.IRaftAppendRequest): string => refusal({ appendRequest });
    assert.match(append({ previous, entries: [{ term: 2 }] }), /entry of term 2/);
    assert.match(append({ previous, entries: [{ term: 6 }] }), /entry of term 6/);
    assert.match(append({ previous, entries: [{}] }), /term of an entry 0/);
    assert.match(append({ previous: { index: 4, term: 6 } }), /entry 4 of term 6/);
    assert.match(append({ previous: { index: 0, term: 1 } }), /entry 0 of term 1/);
    const nobody = { term: 4, configuration: { voters: [] } };
    assert.match(append({ previous, entries: [nobody] }), /configuration without voters/);
    const twice = { term: 4, configuration: { voters: [1, 1] } };
    assert.match(append({ previous, entries: [twice] }), /duplicate member/);
    const both = { round: 1, matchIndex: 3, refused: {} };
    assert.match(refusal({ appendReply: both }), /both accepts and rejects/);
  });

  it("if it has invalid snapshot metadata or a chunk beyond the snapshot's end", () => {
    const good = {
      index: 4,
      term: 3,
      configuration: { voters: [1] },
      sizeBytes: 9,
      digest: 'a'.repeat(64),
    };
    const offer = (snapshot: dwcp.IRaftSnapshot): string =>
      refusal({ snapshotOffer: { snapshot } });
    assert.match(offer({ ...good, digest: '../../x' }), /digest/);
    assert.match(offer({ ...good, index: 0, term: 0 }), /snapshot at index 0/);
    assert.match(offer({ ...good, sizeBytes: 0 }), /sizeBytes 0/);
    assert.match(refusal({ snapshotOffer: {} }), /without metadata/);
    const chunk = { snapshot: good, offset: 8, data: Uint8Array.of(1, 2) };
    assert.match(refusal({ snapshotChunk: chunk }), /chunk of 2 bytes at 8/);
  });

  it('with a protocol error, not an exception, if random or mutated bytes make it invalid', () => {
    let refused = 0;
    const inspect = (frame: Uint8Array): void => {
      let envelope: dwcp.Envelope;
      try {
        envelope = dwcp.Envelope.decode(frame);
      } catch {
        return;
      }
      const outcome = decodeRaft(envelope, ADDRESS);
      if (outcome.ok) return;
      refused += 1;
      assert.equal(outcome.error.code, 'ERR_DWCP_PROTOCOL');
    };
    fc.assert(fc.property(fc.uint8Array({ maxLength: 200 }), inspect), { numRuns: 3_000 });
    const mutated = fc.tuple(someMessage(), fc.array(fc.tuple(fc.nat(), fc.nat(255))), fc.nat());
    fc.assert(
      fc.property(mutated, ([message, changes, cut]) => {
        const frame = frameOf(message);
        for (const [at, byte] of changes) frame[at % frame.length] = byte;
        inspect(cut % 4 === 0 ? frame.subarray(0, cut % frame.length) : frame);
      }),
      { numRuns: 5_000 },
    );
    assert.ok(refused > 20, `${refused} were refused`);
  });
});

describe("a Raft message that passes the replica's validation", () => {
  const bounds = { from: 2, to: 1, numberMax: 12, termMax: 4 };
  const someInput = fc.oneof(
    { weight: 8, arbitrary: someMessage(bounds).map((message) => ({ message })) },
    { weight: 4, arbitrary: someMessage({ ...bounds, from: 3 }).map((message) => ({ message })) },
    { weight: 3, arbitrary: fc.constantFrom({ wait: 'election' }, { wait: 'heartbeat' }) },
    { weight: 2, arbitrary: fc.constant({ propose: true }) },
    { weight: 3, arbitrary: fc.constant({ persist: true }) },
    { weight: 2, arbitrary: fc.constant({ elect: true }) },
  );

  it('never fails an assertion in the Raft state machine', () => {
    let led = 0;
    fc.assert(
      fc.property(fc.array(someInput, { minLength: 5, maxLength: 60 }), (inputs) => {
        const restored = founder([1, 2, 3]);
        const raft = createRaft({ id: 1, restored, random: { below: (bound) => bound >> 1 } });
        const guard = new MessagePlausibilityGuard(restored);
        let nowUs = 0;
        let durable = 0;
        let asked = 0;
        const step = (input: Input): void => {
          for (const effect of raft.step({ ...input, nowUs })) {
            if (effect.type === 'persist') guard.onPersist(effect);
            if ('token' in effect) asked = effect.token;
            if (effect.type === 'send') guard.sent(effect.message);
            if (effect.type === 'roleChanged' && effect.role === 'leader') led += 1;
          }
        };
        const persist = (): void => {
          durable = asked;
          if (durable > 0) step({ type: 'persisted', token: durable });
        };
        const elect = (): void => {
          nowUs += 400_000;
          step({ type: 'timer', id: 'election' });
          const voter = { from: 2, to: 1, term: raft.status().term + 1, granted: true } as const;
          step({ type: 'message', message: { type: 'preVoteReply', damaged: false, ...voter } });
          persist();
          step({ type: 'message', message: { type: 'voteReply', ...voter } });
        };
        step({ type: 'start' });
        for (const input of inputs as Record<string, unknown>[]) {
          nowUs += 1_000;
          const message = input['message'] as Message | undefined;
          if (message !== undefined) {
            const frame = frameOf(message);
            const outcome = decodeFrame(frame, { ...ADDRESS, peer: message.from });
            assert.ok(outcome.ok && outcome.value?.type === 'message');
            if (guard.whyImplausible(outcome.value.message) === null) step(outcome.value);
          } else if (input['propose'] === true) {
            step({ type: 'propose', commands: [{ requestId: 1, data: Uint8Array.of(1) }] });
          } else if (input['elect'] === true) {
            elect();
          } else if (input['persist'] === true) {
            persist();
          } else {
            nowUs += 400_000;
            step({ type: 'timer', id: input['wait'] as 'election' | 'heartbeat' });
          }
        }
      }),
      { numRuns: 3_000 },
    );
    assert.ok(led > 10, `it led ${led} times`);
  });
});
