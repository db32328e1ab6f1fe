import assert from 'node:assert/strict';
import { test } from 'node:test';
import { enableBitmapMigration } from '../../../../src/protocols/qemu/source/carried-bitmaps.ts';

const OLD_QEMU = { capabilities: {}, parameters: {} };
const NEW_QEMU = { capabilities: {}, parameters: { 'avail-switchover-bandwidth': 0 } };

function commandsFor(settings: typeof OLD_QEMU, bits: number, isDirect = false) {
  const bitmaps = [{ node: 'disk', alias: 'disk', names: ['backup'], bits }];
  return JSON.stringify(enableBitmapMigration(settings, bitmaps, isDirect).next().value);
}

test('the switchover bandwidth for dirty bitmaps is set only if QEMU has that parameter', () => {
  assert.match(commandsFor(NEW_QEMU, 2 ** 24), /avail-switchover-bandwidth/);
  assert.doesNotMatch(commandsFor(OLD_QEMU, 2 ** 20), /avail-switchover-bandwidth/);
});

test('large dirty bitmaps are refused with QEMU before 8.2, except on the direct path', () => {
  assert.throws(() => commandsFor(OLD_QEMU, 2 ** 20 + 1), /\(backup\) are too large/);
  assert.match(commandsFor(OLD_QEMU, 2 ** 24, true), /block-bitmap-mapping/);
});

test('on the direct path, dirty bitmaps do not let QEMU pause before it has sent the video memory', () => {
  // 1 MiB for the bitmap and 1 MiB of memory, in 20 ms.
  assert.match(commandsFor(NEW_QEMU, 2 ** 20, true), /"avail-switchover-bandwidth":104857600/);
  assert.doesNotMatch(commandsFor(NEW_QEMU, 2 ** 20, true), /downtime-limit/);
});
