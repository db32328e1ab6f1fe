import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ReplicaOutbox } from '../../src/actors/raft/outbox.ts';
import type { AppendRequest, Message } from '../../src/protocols/raft/data.ts';

function append(to: number, fields: Partial<AppendRequest> = {}): AppendRequest {
  const ends = { previousIndex: 7, previousTerm: 3, entries: [], commit: 7, round: 2 };
  return { type: 'appendRequest', from: 1, to, term: 3, ...ends, ...fields };
}
const entries = [{ kind: 'noop', index: 8, term: 3 }] as const;

function sentBy(...messages: readonly Message[]): readonly Message[] {
  const sent: Message[] = [];
  const outbox = new ReplicaOutbox((message) => sent.push(message));
  for (const message of messages) outbox.send(message);
  outbox.release();
  assert.equal(outbox.holds, false);
  return sent;
}

describe("a leader's commit notification", () => {
  it('is buffered and sent to each follower when the outbox is released', () => {
    const sent: Message[] = [];
    const outbox = new ReplicaOutbox((message) => sent.push(message));
    outbox.send(append(2));
    outbox.send(append(3));
    assert.deepEqual(sent, []);
    assert.equal(outbox.holds, true);
    outbox.release();
    assert.deepEqual(sent, [append(2), append(3)]);
    outbox.release();
    assert.equal(sent.length, 2);
  });

  it('is dropped if a later append or commit notification supersedes it', () => {
    assert.deepEqual(sentBy(append(2), append(2, { entries })), [append(2, { entries })]);
    assert.deepEqual(sentBy(append(2), append(2, { commit: 9, previousIndex: 9 })), [
      append(2, { commit: 9, previousIndex: 9 }),
    ]);
  });

  it('is sent before any later message to the same follower that does not supersede it', () => {
    const heartbeat = { type: 'heartbeat', from: 1, to: 2, term: 3, commit: 7, round: 2 } as const;
    assert.deepEqual(sentBy(append(2), heartbeat), [append(2), heartbeat]);
    for (const fields of [{ term: 4 }, { previousIndex: 6 }, { commit: 6 }, { round: 1 }]) {
      const other = append(2, { entries, ...fields });
      assert.deepEqual(sentBy(append(2), other), [append(2), other]);
    }
    const elsewhere = append(3, { entries });
    assert.deepEqual(sentBy(append(2), elsewhere), [elsewhere, append(2)]);
  });
});

describe('a commit notification between two proposals', () => {
  /** A commit, a proposal `gapUs` later, and that proposal's commit. */
  function secondCommit(gapUs: number, isLocal: boolean) {
    const sent: Message[] = [];
    const timers = new Map<string, number>();
    const at = (nowUs: number) => ({
      nowUs: () => nowUs,
      setTimer: (id: string, atUs: number) => void timers.set(id, atUs),
      cancelTimer: (id: string) => void timers.delete(id),
    });
    const outbox = new ReplicaOutbox((message) => sent.push(message));
    outbox.send(append(2));
    outbox.flush(at(0));
    assert.deepEqual(sent.splice(0), [append(2)]);
    outbox.onProposed(isLocal, at(gapUs));
    outbox.send(append(2));
    outbox.flush(at(9_000));
    return { outbox, sent, timers, at };
  }

  it("travels with the next append while the leader's host proposes back to back", () => {
    const { outbox, sent, timers, at } = secondCommit(100, true);
    assert.equal(outbox.holds, false);
    outbox.send(append(2, { entries }));
    outbox.onProposed(true, at(9_100));
    assert.deepEqual([sent, timers.size], [[append(2, { entries })], 0]);
  });

  it('is sent after a millisecond if no append follows, and the next one does not wait', () => {
    const { outbox, sent, timers, at } = secondCommit(100, true);
    assert.deepEqual([sent, [...timers]], [[], [['release', 10_000]]]);
    outbox.release();
    outbox.send(append(3));
    outbox.flush(at(10_000));
    assert.deepEqual(sent, [append(2), append(3)]);
  });

  it("does not wait after a pause, or after another host's command", () => {
    for (const { sent, timers } of [secondCommit(1_000, true), secondCommit(100, false)])
      assert.deepEqual([sent, timers.size], [[append(2)], 0]);
  });
});
