import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppliedLog } from '../../src/actors/consensus/applied-log.ts';
import { decodeIntroduction } from '../../src/actors/consensus/cluster-wire.ts';
import { PeerAdmission } from '../../src/actors/consensus/peer-admission.ts';

test("a forming cluster's voters' starts reach a peer together, in one introduction", () => {
  const voters = ['a', 'b', 'c'];
  const log = new AppliedLog({ initialVoters: voters }, () => {});
  const timers: (() => void)[] = [];
  const told: (number | undefined)[] = [];
  const setTimer = (_: number, fire: () => void) => ({ at: timers.push(fire), cancel() {} });
  const admission = new PeerAdmission({
    host: 'a',
    clock: { nowUs: () => 0, setTimer } as never,
    start: { directoryId: 'a', bootCount: 1, history: [] },
    storedIntroduction: { identity: null, directoryId: 'a', starts: [] },
    storeIntroduction() {},
    replicaIdentity: () => null,
    send: (_, { body }) => told.push(decodeIntroduction(body as Uint8Array)?.starts.length),
    onDirectoryOutdated() {},
  });
  admission.watch(log);
  admission.tell({ type: 'linkUp', peer: 'b' } as never);
  for (const [index, host] of voters.entries()) {
    log.machine.apply({ type: 'begin', host, bootCount: 1, nonce: `${host}.1` });
    log.activeStateHooks().onApplied(index + 1);
  }
  assert.deepEqual(told, [0]);
  for (const fire of timers) fire();
  assert.deepEqual(told, [0, 3]);
});
