import assert from 'node:assert/strict';
import { test } from 'node:test';
import { privateRamMapping } from '../../src/hypervisors/vmm/digests/ram-digests.ts';

const SIZE = 0x4000000;
const HEAP = '10000000-14000000 rw-p 00000000 00:00 0 \nRss: 4 kB\nVmFlags: rd wr mr mw me ac\n';
const ram = (file: string) =>
  `7f0000000000-7f0004000000 rw-p 00000000 ${file}\nRss: 4 kB\nVmFlags: rd wr mr mw me dc ac\n`;

test('private RAM in a file is told from anonymous RAM, because a read would fill its holes', () => {
  const address = 0x7f0000000000n;
  const find = (file: string) => privateRamMapping(HEAP + ram(file), SIZE);
  assert.deepEqual(find('00:00 0 '), { address, isAnonymous: true });
  assert.deepEqual(find('00:01 1025   /memfd:ram (deleted)'), { address, isAnonymous: false });
  assert.equal(privateRamMapping(ram('00:00 0 ').repeat(2), SIZE), null);
});
