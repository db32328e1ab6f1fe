/** The decisions about a stopped VM's migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VmOwnership } from '../../../src/ports/ownership/types.ts';
import type { VmFile } from '../../../src/ports/stopped-vm.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { HostKnowledge } from '../../../src/protocols/vms/procedure.ts';
import { FindStoppedVm } from '../../../src/protocols/vms/stopped/departure.ts';
import { selectFiles } from '../../../src/protocols/vms/stopped/files.ts';
import { settlementOf } from '../../../src/protocols/vms/stopped/settlement.ts';

function fileOf(name: string, use: VmFile['use'], isShared = false): VmFile {
  const facts = { sizeBytes: 4096, usedBytes: 4096, writtenMs: 1, likeness: null };
  return { name, file: `/${name}`, use, isShared, ...facts };
}

const FILES = [
  fileOf('vda', 'disk'),
  fileOf('vdb', 'disk', true),
  fileOf('base', 'readOnly'),
  fileOf('nvram', 'state'),
];
const copiedWith = (options: Parameters<typeof selectFiles>[1]): readonly string[] =>
  selectFiles(FILES, options).copied.map(({ name }) => name);

test('every file that is neither declared nor proven shared is copied, unless the operator leaves it out', () => {
  assert.deepEqual(copiedWith({}), ['vda', 'base', 'nvram']);
  assert.deepEqual(copiedWith({ provenShared: ['/vda', '/base'] }), ['nvram']);
  assert.deepEqual(copiedWith({ diskChoices: { base: 'shared' } }), ['vda', 'nvram']);
  assert.deepEqual(copiedWith({ disks: 'shared', provenShared: ['/vda'] }), ['nvram']);
});

test('a local disk is not left behind, a shared one is not copied, and none gets another path', () => {
  assert.throws(() => copiedWith({ disks: 'shared' }), /"vda" writes to \/vda, which is not/);
  assert.throws(() => copiedWith({ diskChoices: { vdb: 'copy' } }), /is declared shared/);
  assert.throws(() => copiedWith({ diskChoices: { vda: '/new' } }), /can only go to \/vda/);
  assert.throws(() => copiedWith({ diskChoices: { vdc: 'copy' } }), /has no disk "vdc"/);
  const many = Array.from({ length: 17 }, (_, at) => fileOf(`f${at}`, 'readOnly'));
  assert.throws(() => selectFiles(many, {}), { code: 'ERR_DWCP_LIMIT' });
});

test('--overwrite covers only a file that is named with its path', () => {
  const { copied } = selectFiles(FILES, { overwriteDisks: true, diskChoices: { vda: '/vda' } });
  assert.deepEqual(
    copied.filter((each) => each.mayOverwrite).map(({ name }) => name),
    ['vda'],
  );
});

test('a host settles a stopped VM only under the epoch in which it holds it, or a claim of that copy', () => {
  const held = { host: 'a', epoch: 4, images: [] };
  const entry: VmOwnership = {
    vm: 'db',
    owner: 'a',
    epoch: 4,
    by: { type: 'registered' },
    migration: null,
  };
  const typeFor = (change: Partial<VmOwnership>): string =>
    settlementOf(held, { ...entry, ...change }).type;
  assert.equal(typeFor({}), 'settle');
  assert.equal(typeFor({ epoch: 6, by: { type: 'claimed', operator: 'op', from: 'b' } }), 'settle');
  assert.equal(typeFor({ migration: { migrationId: 'm', to: 'b' } }), 'wait');
  assert.equal(typeFor({ epoch: 6 }), 'forget');
  assert.equal(typeFor({ owner: 'b' }), 'forget');
  assert.equal(settlementOf(held, null).type, 'forget');
});

test('a cluster before format 6 neither migrates nor registers a stopped VM, and names them', () => {
  const machine = new OwnershipMachine({ initialVoters: ['a', 'b'] });
  const find = new FindStoppedVm('db', { self: 'a', log: () => machine } as HostKnowledge);
  find.step({ type: 'begin' });
  const [effect] = find.step({ type: 'done' });
  assert.ok(effect?.type === 'finish' && !effect.outcome.ok);
  assert.match(effect.outcome.error.message, /hosts that last ran dwcp 0\.3\.0 \(a, b\)/);
  const answer = machine.apply({ type: 'register', vm: 'db', host: 'a', staysStopped: true });
  assert.deepEqual([answer.ok, machine.get('db')], [false, null]);
});
