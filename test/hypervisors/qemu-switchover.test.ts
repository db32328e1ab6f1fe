import assert from 'node:assert/strict';
import { test } from 'node:test';
import { awaitsSwitchover } from '../../src/hypervisors/qemu/migrate.ts';

function qemuWith(...capabilities: readonly string[]) {
  const all = capabilities.map((capability) => ({ capability, state: false }));
  return { ask: <T>() => Promise.resolve(all as T) };
}

test('pages go apart from the stream only where QEMU leaves the switch to us', async () => {
  const modern = qemuWith('events', 'switchover-ack');
  const old = qemuWith('events');
  assert.equal(await awaitsSwitchover(old, 'pc-q35-7.2', []), false, 'before 8.1');
  assert.equal(await awaitsSwitchover(modern, 'pc-q35-10.0', []), true);
  assert.equal(await awaitsSwitchover(modern, 'pc-q35-11.0', []), true, 'also on 11.1');
  assert.equal(await awaitsSwitchover(modern, 'pc-q35-11.1', []), false);
  assert.equal(await awaitsSwitchover(modern, 'pc-i440fx-12.0', []), false);
  assert.equal(await awaitsSwitchover(modern, 'pc-q35-11.1-machine', []), false, 'as QMP names it');
  const words = ['-global', 'migration.switchover-ack-legacy=on'];
  assert.equal(await awaitsSwitchover(modern, 'pc-q35-11.1', words), true);
});
