import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PowerButtons } from '../../../src/protocols/vms/power-buttons.ts';

const poll = (core: PowerButtons, nowUs: number, ...qemus: string[]) =>
  core
    .step({ type: 'poll', nowUs, qemus })
    .map((effect) => ('qemu' in effect ? effect.qemu : effect.type));

test('an unresponsive QEMU is awaited until the timeout, and does not delay the other VMs', () => {
  const core = new PowerButtons(10);
  assert.deepEqual(poll(core, 0, 'frozen', 'booting'), ['frozen', 'booting', 'pollAt']);
  core.step({ type: 'pressed', qemu: 'booting', guest: 'running' });
  assert.deepEqual(poll(core, 2, 'frozen', 'booting'), ['booting', 'pollAt']);
  core.step({ type: 'pressed', qemu: 'frozen', guest: 'unknown' });
  assert.deepEqual(poll(core, 9, 'frozen'), ['frozen', 'pollAt']);
  assert.deepEqual(poll(core, 10, 'frozen'), ['finish']);
});

test('shutdown does not wait for a paused VM to react to the power button', () => {
  const core = new PowerButtons(10);
  poll(core, 0, 'db');
  core.step({ type: 'pressed', qemu: 'db', guest: 'paused' });
  assert.deepEqual(poll(core, 2, 'db'), ['finish']);
});
