import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  decodeIntroduction,
  encodeIntroduction,
} from '../../../src/actors/consensus/cluster-wire.ts';
import {
  areDifferentClusters,
  type IntroducedHost,
  type KnownAgentStart,
  updateIntroduction,
} from '../../../src/protocols/ownership/introduction.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import {
  decideReplicaStartVerdict,
  type ReplicaIdentity,
} from '../../../src/protocols/ownership/start-verdict.ts';

const [X, Y] = ['ab'.repeat(16), 'cd'.repeat(16)];

/** A directory's name is its host's name followed by a digit. */
function start(directory: string, more: Partial<KnownAgentStart> = {}): KnownAgentStart {
  const host = directory.charAt(0);
  return {
    host,
    number: 'abcd'.indexOf(host) + 1,
    era: 1,
    bootCount: 1,
    nonce: buildStartNonce(directory, '1'),
    ...more,
  };
}

function on(
  directoryId: string,
  identity: string | null,
  ...starts: KnownAgentStart[]
): IntroducedHost {
  return { host: directoryId.charAt(0), directoryId, identity, starts };
}

function areTwo(a: IntroducedHost, b: IntroducedHost): boolean {
  assert.equal(areDifferentClusters(a, b), areDifferentClusters(b, a));
  return areDifferentClusters(a, b);
}

describe('the check whether two hosts are in the same cluster', () => {
  it('compares only their cluster identities if both have one', () => {
    assert.equal(areTwo(on('a1', X), on('b1', Y)), true);
    assert.equal(areTwo(on('a1', X, start('b1')), on('b2', X, start('b2'))), false);
  });

  it('finds two clusters if only one host has an identity, and the other was admitted with a new data directory', () => {
    const first = on('a1', X, start('b1', { era: 3 }));
    assert.equal(areTwo(first, on('b2', null, start('b2'))), true);
    assert.equal(areTwo(first, on('b2', null)), false);
  });

  it('finds two clusters if neither has an identity, and they know a third host by different data directories', () => {
    assert.equal(areTwo(on('a1', null, start('c1')), on('b1', null, start('c2'))), true);
  });

  it('finds one cluster if one host is behind and has missed that the other rejoined', () => {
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

describe('the introduction that a host sends to its peers', () => {
  const known = on('a1', X, start('b1', { bootCount: 4 }));

  it('keeps the latest known start of a host while older log entries are replayed', () => {
    assert.equal(updateIntroduction(known, null, [start('b1', { bootCount: 3 })]), known);
    const again = start('b2', { number: 5 });
    assert.deepEqual(updateIntroduction(known, null, [again]).starts, [again]);
  });

  it('decodes to null if it is empty, truncated or malformed', () => {
    const bytes = encodeIntroduction(known);
    assert.deepEqual({ ...decodeIntroduction(bytes), host: 'a' }, known);
    const malformed = encodeIntroduction({ ...known, identity: 'x' });
    for (const each of [new Uint8Array(), bytes.subarray(0, 9), malformed]) {
      assert.equal(decodeIntroduction(each), null);
    }
  });
});

describe('a starting voter', () => {
  const history = [2, 3].map((bootCount) => ({
    bootCount,
    nonce: buildStartNonce('a1', `${bootCount}`),
  }));
  const raft: ReplicaIdentity = { number: 1, era: 2, engine: 'raft', voters: ['a', 'b', 'c', 'd'] };
  const pbft: ReplicaIdentity = { ...raft, engine: 'pbft' };
  const verdict = (
    replicaIdentity: ReplicaIdentity,
    peers: string,
    directory: string,
    more: Partial<KnownAgentStart>,
  ) => {
    const known = start(directory, { era: 2, ...more });
    const startReports = [...peers].map((peer) => ({ peer, start: known }));
    return decideReplicaStartVerdict(
      { directoryId: 'a1', bootCount: 3, history },
      replicaIdentity,
      startReports,
    ).type;
  };

  it("votes if no peer remembers an earlier boot of this voter, or if that boot is in the voter's own history", () => {
    assert.equal(verdict(raft, '', 'a0', {}), 'vote');
    for (const own of [{}, ...history]) assert.equal(verdict(raft, 'b', 'a1', own), 'vote');
  });

  it('halts if a peer knows it with another data directory, or with a start missing from its history', () => {
    assert.equal(verdict(raft, 'b', 'a0', {}), 'halt');
    assert.equal(verdict(raft, 'b', 'a1', { bootCount: 4 }), 'halt');
    assert.equal(
      verdict(raft, 'b', 'a1', { bootCount: 2, nonce: buildStartNonce('a1', 'other') }),
      'halt',
    );
  });

  it('ignores records of an earlier host with its name, and abstains if a peer knows it from a later era', () => {
    assert.equal(verdict(raft, 'b', 'a0', { number: 7 }), 'vote');
    assert.equal(verdict(raft, 'b', 'a0', { era: 1 }), 'vote');
    assert.equal(verdict(raft, 'b', 'a0', { era: 3 }), 'abstain');
  });

  it('under PBFT halts only if more than f voters remember a boot that it lacks, and not for a new data directory', () => {
    assert.equal(verdict(pbft, 'bxy', 'a1', { bootCount: 4 }), 'vote');
    assert.equal(verdict(pbft, 'bc', 'a1', { bootCount: 4 }), 'halt');
    assert.equal(verdict(pbft, 'bcd', 'a0', {}), 'vote');
  });
});
