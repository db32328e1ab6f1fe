import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DomainSpec } from '../../../src/ports/domains.ts';
import type { SavedMemory } from '../../../src/ports/libvirt/saved-memory.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import type { HostKnowledge } from '../../../src/protocols/vms/procedure.ts';
import {
  mayRestoredVmRun,
  savedMemoryVerdict,
} from '../../../src/protocols/vms/protection/saved-memory.ts';
import { Scene } from './scene.ts';

const CLUSTER = '0'.repeat(32);
const SPEC = { kind: 'libvirt', uuid: 'u' } as DomainSpec;

/** Host a has saved v, and is back. The stop of another VM has left a gap in the epochs. */
class SavedVm {
  readonly log = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
  readonly scene = new Scene();
  readonly known: HostKnowledge = { ...this.scene.known, log: () => this.log };
  readonly saved: SavedMemory;

  constructor() {
    const nonce = buildStartNonce(CLUSTER, '1'.repeat(32));
    for (const host of ['a', 'b', 'c'])
      this.log.apply({ type: 'begin', host, bootCount: 1, nonce });
    this.log.apply({ type: 'upgrade', host: 'a', identity: CLUSTER });
    this.scene.domains.set('v', { spec: SPEC, autostart: false });
    const epoch = this.start('a');
    this.log.apply({ type: 'ran', vm: 'v', host: 'a', epoch, images: [] });
    const memory = { stage: 'saved', wasRunning: true, definitionChecksum: 0 } as const;
    this.saved = { name: 'v', uuid: 'u', cluster: CLUSTER, epoch, ...memory };
    for (let starts = 0; starts < 3; starts++) this.start('b', 'w');
  }

  /** Returns the new epoch. */
  start(host: string, vm = 'v'): number {
    const entry = this.log.get(vm);
    if (entry) this.log.apply({ type: 'unregister', vm, host: entry.owner, epoch: entry.epoch });
    this.log.apply({ type: 'register', vm, host });
    return this.log.get(vm)?.epoch ?? assert.fail('it is registered');
  }

  verdict(changes: Partial<SavedMemory> = {}): string {
    return savedMemoryVerdict({ ...this.saved, ...changes }, this.known).type;
  }
}

test('saved memory is kept, and restored by the first start on its host, also after a snapshot of the log', () => {
  const vm = new SavedVm();
  assert.equal(vm.verdict(), 'keep');
  assert.ok(vm.start('a') > vm.saved.epoch + 1);
  assert.equal(vm.verdict(), 'restore');
  vm.log.restore(vm.log.encode());
  assert.equal(vm.verdict(), 'restore');
});

test('any epoch in between discards saved memory, even if its run was never reported', () => {
  for (const host of ['a', 'b']) {
    const vm = new SavedVm();
    vm.start(host);
    assert.equal(vm.verdict(), host === 'a' ? 'restore' : 'discard');
    vm.start('a');
    assert.equal(vm.verdict(), 'discard');
  }
});

test('a stop, other disks, another domain and a forced recovery each discard saved memory', () => {
  const vm = new SavedVm();
  assert.equal(vm.verdict({ uuid: 'other' }), 'discard');
  assert.equal(vm.verdict({ cluster: '1'.repeat(32) }), 'discard');
  const stop = { host: 'a', epoch: vm.saved.epoch, ending: 'stopped', bootId: null } as const;
  vm.scene.pendingEnds.set('v', stop);
  assert.equal(vm.verdict(), 'discard');
  vm.scene.pendingEnds.clear();
  const currentAt = vm.log.histories.get('v')?.revision;
  vm.scene.domains.set('v', { spec: { ...SPEC, currentAt }, autostart: false });
  assert.equal(vm.verdict(), 'discard');
});

test('a restored VM that is protected continues only once a renewal covers its new epoch', () => {
  const vm = new SavedVm();
  const renew = (sequence: number, epoch: number) =>
    vm.log.apply({
      type: 'renew',
      host: 'a',
      bootCount: 1,
      sequence,
      expiryMs: 1,
      vms: [{ vm: 'v', epoch }],
    });
  renew(1, vm.saved.epoch);
  const epoch = vm.start('a');
  assert.ok(mayRestoredVmRun('v', epoch, vm.known));
  vm.scene.isProtectionWanted = true;
  assert.ok(!mayRestoredVmRun('v', epoch, vm.known));
  renew(2, epoch);
  assert.ok(mayRestoredVmRun('v', epoch, vm.known));
  assert.ok(!mayRestoredVmRun('v', vm.saved.epoch, vm.known));
});
