import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Reputation, reasonToPreferPbft } from '../../../src/protocols/consensus/reputation.ts';

const MINUTE_US = 60_000_000;

test("a host's suspicion score accumulates, leads to quarantine, decays, and never switches the consensus engine", () => {
  const reputation = new Reputation(2);
  const at = (nowUs: number) =>
    reputation.list(nowUs).map(({ suspicion, isQuarantined }) => [suspicion, isQuarantined]);
  for (const nowUs of [0, 1, 2]) reputation.recordSuspicion('d', 'slow', nowUs);
  assert.deepEqual(at(2), [[1, false]], 'one cause counts once');
  reputation.recordSuspicion('d', 'slow', 2_000_000);
  assert.deepEqual(at(2_000_000), [[2, true]]);
  assert.equal(reasonToPreferPbft('a', 'all', reputation.list(2_000_000)), null);
  assert.deepEqual(at(10 * MINUTE_US), [[1, false]]);
  assert.deepEqual(at(60 * MINUTE_US), []);
});

test("proof of a host's misbehaviour never expires, and quarantines the host only if quarantine is configured", () => {
  for (const quarantineAt of [0, 5]) {
    const reputation = new Reputation(quarantineAt);
    reputation.recordProvenOffence('d', 'two commits');
    const reputes = reputation.list(10_000 * MINUTE_US);
    assert.equal(reputes[0]?.isQuarantined, quarantineAt > 0);
    assert.equal(reasonToPreferPbft('a', 'all', reputes), 'a has proof of two commits by d');
  }
});
