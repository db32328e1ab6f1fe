import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import type { ImageRecord } from '../../../src/ports/vmm/disk-images.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { RECOVERY_EPOCH_JUMP } from '../../../src/protocols/recovery/plan.ts';
import { isMarkOfAbortedCopy } from '../../../src/protocols/vms/aborted-copy.ts';
import { image, LoggedVm } from '../ownership/logged-vm.ts';

const [vm, file, format, epoch, migrationId] = ['db', '/db.raw', 'raw', 1, 'm'];
const MARK: ImageRecord = {
  vm,
  file,
  format,
  migrationId,
  disk: 'vda',
  sizeBytes: 1,
  writtenMs: 0,
  state: 'left',
  epoch: epoch + 1,
};
const migration = { vm, epoch, migrationId };
const PREPARE = { type: 'prepare', ...migration, from: 'a', to: 'b', copiesDisks: true } as const;
const ABORT = { type: 'abort', ...migration, host: 'a', reason: '' } as const;
const COMMIT = { type: 'commit', ...migration, host: 'b' } as const;

function logAfter(...commands: readonly OwnershipCommand[]): OwnershipMachine {
  const logged = new LoggedVm().start('a', image(file));
  for (const command of commands) logged.must(command);
  return logged.machine;
}

const isVoid = (log: OwnershipMachine): boolean =>
  isMarkOfAbortedCopy(MARK, { self: 'a', log: () => log });

test("the mark on a source's image is void once the log has aborted its migration", () => {
  assert.ok(isVoid(logAfter(PREPARE, ABORT)));
  assert.ok(isVoid(logAfter(PREPARE, ABORT, { type: 'unregister', vm, host: 'a', epoch })));
});

test('the mark holds while the log lacks the end of the migration, and after its commit', () => {
  assert.ok(!isVoid(logAfter()));
  assert.ok(!isVoid(logAfter(PREPARE)));
  assert.ok(!isVoid(logAfter(PREPARE, COMMIT)));
  const ranThere = { type: 'ran', vm, epoch: epoch + 1, host: 'b', images: [image(file)] } as const;
  assert.ok(!isVoid(logAfter(PREPARE, COMMIT, ranThere)));
});

test('the mark holds after a forced recovery, which may have lost the commit', () => {
  const log = logAfter(PREPARE);
  const entry = log.get(vm) ?? assert.fail();
  const recoveryEpoch = epoch + RECOVERY_EPOCH_JUMP;
  log.replaceOwners([{ ...entry, epoch: recoveryEpoch, migration: null }], recoveryEpoch);
  assert.ok(!isVoid(log));
});
