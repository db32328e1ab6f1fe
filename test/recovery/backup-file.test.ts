/** The backup file is read whole and unchanged, or not at all. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it } from 'node:test';
import { portableDefinition } from '../../src/actors/recovery/saved-vm.ts';
import { readText } from '../../src/cli/files.ts';
import { NO_RULES } from '../../src/ports/placement.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { outcomeOf } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { decodeBackup, encodeBackup } from './backup-text.ts';

const spec = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
const definition = { spec, images: null, autostart: true };
const SAVED = { cluster: 'c', takenAtMs: 1, vms: [{ vm: 'vm1', definition, rules: NO_RULES }] };
const TEXT = encodeBackup(SAVED);

it('a backup that is truncated or modified at any position is rejected', () => {
  assert.deepEqual(decodeBackup(TEXT), SAVED);
  const change = (at: number, insert: string, isCut: boolean): void => {
    const text = TEXT.slice(0, at) + insert + (isCut ? '' : TEXT.slice(at + 1));
    const read = outcomeOf(() => decodeBackup(text));
    if (read.ok) assert.deepEqual(read.value, SAVED);
    else assert.equal(read.error.code, 'ERR_DWCP_CORRUPT');
  };
  fc.assert(fc.property(fc.nat(TEXT.length), fc.string({ maxLength: 3 }), fc.boolean(), change));
});

it("a backup records the disk that a VM has migrated to, and that disk's host", () => {
  const machine = new OwnershipMachine();
  const entry = { vm: 'vm1', by: { type: 'registered' }, migration: null } as const;
  const run = (host: string, epoch: number, file: string): void => {
    const by = { type: 'migrated', migrationId: 'm', from: 'a' } as const;
    machine.histories.onOwnerChanged({ ...entry, owner: host, epoch, ...(epoch > 1 && { by }) });
    const images = [{ drive: 'vda', file, format: 'raw', backingFiles: [], isShared: false }];
    machine.histories.recordRun({ type: 'ran', vm: 'vm1', epoch, host, images });
  };
  run('a', 1, '/old.raw');
  run('b', 2, '/new.raw');
  const args = ['-drive', 'file=/old.raw,format=raw'];
  const defined = {
    spec: { kind: 'qemu', args, sharedDisks: [], localDisks: ['/old.raw'] },
    images: { host: 'a', epoch: 0 },
  } as const;
  const saved = portableDefinition('vm1', defined, { self: 'c', machine, lastImageEpoch: () => 0 });
  assert.deepEqual(saved.images, { host: 'b', epoch: 2 });
  assert.match(saved.spec.kind === 'qemu' ? saved.spec.args.join() : '', /file=\/new\.raw/);
});

it('a backup file that was saved again on Windows can be read', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-backup-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [file, text] = [join(directory, 'backup.json'), `\uFEFF${TEXT.replaceAll('\n', '\r\n')}`];
  assert.deepEqual(decodeBackup(text), SAVED);
  for (const encoding of ['utf8', 'utf16le'] as const) {
    writeFileSync(file, text, encoding);
    assert.deepEqual(decodeBackup(readText(file)), SAVED);
  }
});
