/** What refused a VM's start before a backup refuses it in the cluster that restores that backup. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Definition } from '../../src/actors/definitions/definition.ts';
import { portableDefinition, portableVolumes } from '../../src/actors/recovery/saved-vm.ts';
import { maybeSnapshottedImages, resolveBootSpec } from '../../src/actors/vms/boot-spec.ts';
import { TPM_DRIVE } from '../../src/protocols/vmm/open-images.ts';
import { image, LoggedVm, VM } from '../protocols/ownership/logged-vm.ts';
import { decodeBackup, encodeBackup } from './backup-text.ts';

const DISK = image('/nfs/db.raw', { isShared: true });
const TPM = image('/nfs/tpm', { drive: TPM_DRIVE, isShared: true });
const TPM_ARGS = ['-chardev', 'socket,id=c,path=/nfs/tpm/s', '-tpmdev', 'emulator,id=t,chardev=c'];
const QEMU: Definition = {
  spec: {
    kind: 'qemu',
    args: ['-drive', `file=${DISK.file},format=raw`, ...TPM_ARGS],
    sharedDisks: [DISK.file, TPM.file],
    localDisks: [],
  },
  images: null,
};
const DOMAIN_SPEC = {
  kind: 'libvirt',
  uuid: '11111111-2222-4333-8444-555555555555',
  xml: `<domain><os><nvram>/nfs/vars</nvram></os><devices><disk><source file='${DISK.file}'/></disk></devices></domain>`,
  sharedDisks: ['/nfs'],
  host: 'a',
  epoch: 0,
  isSaved: false,
} as const;
const DOMAIN: Definition = { spec: DOMAIN_SPEC, images: null };

const factsOf = ({ machine }: LoggedVm) => ({ self: 'a', machine, lastImageEpoch: () => 0 });
const bootSpec = (definition: Definition, log = new LoggedVm()) =>
  resolveBootSpec(VM, definition, 'a', factsOf(log));

function throughFile(definition: Definition, format: number): Definition {
  const text = encodeBackup({
    cluster: '',
    takenAtMs: 0,
    vms: [{ vm: VM, definition, rules: null }],
  });
  const [saved] = decodeBackup(text.replace('backup 3', `backup ${format}`)).vms;
  return saved?.definition ?? assert.fail();
}

/** The backup is restored, backed up before the VM runs, and restored again. */
function restored(definition: Definition, log: LoggedVm): Definition {
  const once = throughFile(portableDefinition(VM, definition, factsOf(log)), 3);
  return throughFile(portableDefinition(VM, once, factsOf(new LoggedVm())), 3);
}

test('a restored VM gets a new TPM, and is spared the search for snapshots, only if it never ran', () => {
  const checksOf = (definition: Definition) => [
    'mayCreateTpm' in bootSpec(definition),
    maybeSnapshottedImages(definition.spec, definition, null),
  ];
  assert.deepEqual(checksOf(restored(QEMU, new LoggedVm())), [true, []]);
  const hasRun = new LoggedVm().start('a', DISK, TPM).stop();
  assert.deepEqual(checksOf(restored(QEMU, hasRun)), [false, [DISK.file]]);
  assert.deepEqual(checksOf(throughFile(QEMU, 1)), [false, [DISK.file]]);
});

test('a restored domain needs its NVRAM, also from a backup of 0.3.0', () => {
  const stateOf = ({ spec }: Definition) => spec.kind === 'libvirt' && spec.firmwareState;
  assert.deepEqual(stateOf(restored(DOMAIN, new LoggedVm())), []);
  assert.deepEqual(stateOf(restored(DOMAIN, new LoggedVm().start('a', DISK))), ['/nfs/vars']);
  assert.deepEqual(stateOf(throughFile(DOMAIN, 2)), ['/nfs/vars']);
});

for (const definition of [QEMU, DOMAIN]) {
  test(`a ${definition.spec.kind} definition that was out of date stays refused until the VM has run`, () => {
    const log = new LoggedVm().start('a', DISK);
    bootSpec(restored(definition, log));
    // The overlay has no format by which a plain QEMU could open it.
    log.report({ ...DISK, file: '/nfs/overlay', format: '', backingFiles: [DISK.file] }).stop();
    const outdated = restored(definition, log);
    assert.throws(() => bootSpec(outdated), /when the backup was taken, .*\/nfs\/overlay/);
    bootSpec(outdated, new LoggedVm().start('a', DISK).stop());
  });
}

test("a backup has a VM's volumes at a revision that an operator can overrule, unless one has", () => {
  const record = { host: 'a', revision: 7, volumes: [], backing: [], provenShared: ['/x'] };
  assert.deepEqual(portableVolumes(DOMAIN, record), { ...record, revision: 0, provenShared: [] });
  const overruled = { ...DOMAIN, spec: { ...DOMAIN_SPEC, currentAt: 7 } };
  assert.equal(portableVolumes(overruled, record), undefined);
});
