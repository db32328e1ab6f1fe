import assert from 'node:assert/strict';
import { test } from 'node:test';
import { filesOfDrives } from '../../src/hypervisors/vmm/disks/references.ts';

function filesOf(node: object): readonly string[] {
  const below = { driver: 'file', filename: '/images/vm' };
  const file = `json:${JSON.stringify({ ...node, file: below })}`;
  const flags = { isReadOnly: false, isDirect: true };
  const medium = { file, format: 'raw', sizeBytes: 1, backingFiles: [], nodeName: 'top', ...flags };
  return filesOfDrives([{ name: 'disk', device: null, isRemovable: false, medium }]);
}

test('an image behind an offset or a block filter is searched for copies of RAM pages, but an encrypted image is not', () => {
  assert.deepEqual(filesOf({ driver: 'raw', offset: 4096 }), ['/images/vm']);
  assert.deepEqual(filesOf({ driver: 'copy-on-read' }), ['/images/vm']);
  assert.deepEqual(filesOf({ driver: 'luks', 'key-secret': 'key' }), []);
  assert.deepEqual(filesOf({ driver: 'qcow2', encrypt: { 'key-secret': 'key' } }), []);
  assert.deepEqual(filesOf({ driver: 'qcow2', 'encrypt.key-secret': 'key' }), []);
});
