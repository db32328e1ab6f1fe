import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VmOffRecords } from '../../src/actors/node/custody/off-records.ts';
import { NodeView } from '../../src/actors/view/view.ts';
import { type AdoptionDependencies, VmAdopter } from '../../src/actors/vms/adoption.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { mayStillRunError, releasedVmRunsError } from '../../src/protocols/vms/adoption.ts';

interface Facts {
  readonly owner?: string;
  readonly hasEnded?: boolean;
  readonly releasedPid?: number;
  readonly unresponsivePid?: number;
}

function refusalOnA({ owner, hasEnded, releasedPid, unresponsivePid }: Facts): string | undefined {
  const log = new OwnershipMachine();
  if (owner) log.apply({ type: 'register', vm: 'v', host: owner });
  const view = new NodeView();
  if (unresponsivePid) view.setUnresponsive('v', unresponsivePid);
  const ownership = { get: (vm: string) => log.get(vm), history: () => null };
  const offRecords = {
    get: () => (hasEnded ? { epoch: log.get('v')?.epoch, isEnded: true } : null),
    unfinishedStartStage: () => null,
    releasedProcessOf: () => (releasedPid ? { pid: releasedPid } : null),
  };
  const dependencies = { host: 'a', view, ownership, offRecords };
  const adopter = new VmAdopter(dependencies as unknown as AdoptionDependencies);
  return adopter.earlierProcessRefusal('v')?.message;
}

test("a refused start names the VM's earlier process on this host, by what is best known of it", () => {
  assert.equal(refusalOnA({ owner: 'a' }), mayStillRunError('v', 'a').message);
  const released = { owner: 'a', releasedPid: 71 };
  assert.equal(refusalOnA(released), releasedVmRunsError('v', 'a', 71).message);
  assert.match(refusalOnA({ ...released, unresponsivePid: 72 }) ?? '', /\b72\b/);
});

test("no earlier process is blamed for a VM that is off, has ended here, or is another host's", () => {
  for (const facts of [{}, { owner: 'a', hasEnded: true }, { owner: 'b' }])
    assert.equal(refusalOnA(facts), undefined);
});

function adopterAfterReleasedProcessExited() {
  const log = new OwnershipMachine();
  log.apply({ type: 'register', vm: 'v', host: 'a' });
  const entry = log.get('v');
  const ownership = { get: () => entry, list: () => [entry], history: () => null, onChange() {} };
  const records = { host: 'a', ownership, storage: { put() {} }, isProcessAlive: () => false };
  const offRecords = new VmOffRecords(records as never, new Map());
  offRecords.recordRelease('v', { pid: 71, startTicks: 1, epoch: entry?.epoch ?? 0 });
  const checks = () => ({ knowledge: { hasProcess: () => false } });
  return new VmAdopter({ host: 'a', view: new NodeView(), ownership, offRecords, checks } as never);
}

test('the first question after a released process has exited already finds the VM off', () => {
  assert.equal(adopterAfterReleasedProcessExited().earlierProcessRefusal('v'), null);
  assert.deepEqual(adopterAfterReleasedProcessExited().strandedVms(), []);
});
