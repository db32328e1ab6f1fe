import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  decodeIntroduction,
  encodeIntroduction,
} from '../../../src/actors/consensus/cluster-wire.ts';
import {
  areTwoClusters,
  type IntroducedHost,
  type KnownStart,
  withNews,
} from '../../../src/protocols/consensus/introduction.ts';
import { type OwnSeat, startVerdict } from '../../../src/protocols/consensus/start-verdict.ts';
import { nonceOf } from '../../../src/protocols/ownership/upgrade.ts';

const [X, Y] = ['ab'.repeat(16), 'cd'.repeat(16)];

/** A directory's name is its host's name followed by a digit. */
function start(directory: string, more: Partial<KnownStart> = {}): KnownStart {
  const host = directory.charAt(0);
  return {
    host,
    number: 'abcd'.indexOf(host) + 1,
    era: 1,
    bootCount: 1,
    nonce: nonceOf(directory, '1'),
    ...more,
  };
}

function on(directoryId: string, identity: string | null, ...starts: KnownStart[]): IntroducedHost {
  return { host: directoryId.charAt(0), directoryId, identity, starts };
}

function areTwo(a: IntroducedHost, b: IntroducedHost): boolean {
  assert.equal(areTwoClusters(a, b), areTwoClusters(b, a));
  return areTwoClusters(a, b);
}

describe('two hosts', () => {
  it('with identities are told apart by those alone', () => {
    assert.equal(areTwo(on('a1', X), on('b1', Y)), true);
    assert.equal(areTwo(on('a1', X, start('b1')), on('b2', X, start('b2'))), false);
  });

  it('are two clusters when one has an identity, and the other was accepted on a new directory', () => {
    const first = on('a1', X, start('b1', { era: 3 }));
    assert.equal(areTwo(first, on('b2', null, start('b2'))), true);
    assert.equal(areTwo(first, on('b2', null)), false);
  });

  it('without identities are two clusters when they know a third on different directories', () => {
    assert.equal(areTwo(on('a1', null, start('c1')), on('b1', null, start('c2'))), true);
  });

  it('are one cluster when one is behind, and has missed that a host came back', () => {
    const behind = on('a1', null, start('a1'), start('b1'));
    for (const identity of [X, null]) {
      for (const again of [start('b2', { number: 5 }), start('b2', { era: 2 })]) {
        assert.equal(areTwo(behind, on('b2', identity, start('a1'), again)), false);
      }
    }
    assert.equal(
      areTwo(on('a1', X, start('b2', { number: 5 })), on('b2', null, start('b1'))),
      false,
    );
  });
});

describe('an introduction', () => {
  const known = on('a1', X, start('b1', { bootCount: 4 }));

  it('does not go back while old entries are applied again', () => {
    assert.equal(withNews(known, null, [start('b1', { bootCount: 3 })]), known);
    const again = start('b2', { number: 5 });
    assert.deepEqual(withNews(known, null, [again]).starts, [again]);
  });

  it('is null when it is absent, cut off or malformed', () => {
    const bytes = encodeIntroduction(known);
    assert.deepEqual({ ...decodeIntroduction(bytes), host: 'a' }, known);
    const malformed = encodeIntroduction({ ...known, identity: 'x' });
    for (const each of [new Uint8Array(), bytes.subarray(0, 9), malformed]) {
      assert.equal(decodeIntroduction(each), null);
    }
  });
});

describe('the start of a voter', () => {
  const history = [2, 3].map((bootCount) => ({ bootCount, nonce: nonceOf('a1', `${bootCount}`) }));
  const raft: OwnSeat = { number: 1, era: 2, engine: 'raft', voters: ['a', 'b', 'c', 'd'] };
  const pbft: OwnSeat = { ...raft, engine: 'pbft' };
  const verdict = (seat: OwnSeat, peers: string, directory: string, more: Partial<KnownStart>) => {
    const known = start(directory, { era: 2, ...more });
    const witnesses = [...peers].map((peer) => ({ peer, start: known }));
    return startVerdict({ directoryId: 'a1', bootCount: 3, history }, seat, witnesses).type;
  };

  it('is sound with no witness, and with one that knows any of its own starts', () => {
    assert.equal(verdict(raft, '', 'a0', {}), 'vote');
    for (const own of [{}, ...history]) assert.equal(verdict(raft, 'b', 'a1', own), 'vote');
  });

  it('ends on another directory, and on a start that it does not remember', () => {
    assert.equal(verdict(raft, 'b', 'a0', {}), 'halt');
    assert.equal(verdict(raft, 'b', 'a1', { bootCount: 4 }), 'halt');
    assert.equal(verdict(raft, 'b', 'a1', { bootCount: 2, nonce: nonceOf('a1', 'other') }), 'halt');
  });

  it('is not judged by what is known of an earlier host of its name, and waits for a later era', () => {
    assert.equal(verdict(raft, 'b', 'a0', { number: 7 }), 'vote');
    assert.equal(verdict(raft, 'b', 'a0', { era: 1 }), 'vote');
    assert.equal(verdict(raft, 'b', 'a0', { era: 3 }), 'abstain');
  });

  it('under PBFT ends only on the word of more voters than may lie, and not for a new key', () => {
    assert.equal(verdict(pbft, 'bxy', 'a1', { bootCount: 4 }), 'vote');
    assert.equal(verdict(pbft, 'bc', 'a1', { bootCount: 4 }), 'halt');
    assert.equal(verdict(pbft, 'bcd', 'a0', {}), 'vote');
  });
});
