import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Fence } from '../../src/actors/placement/vms/fence.ts';
import { FENCING } from '../../src/actors/placement/vms/fencing-forms.ts';
import { OwnershipMachine } from '../../src/protocols/ownership/machine.ts';
import { runFencingCommand } from '../../src/system/fencing-command.ts';

/** Host b owns two VMs, and is dead since time 0. */
function scene(command = ['off', '@HOST@']) {
  const machine = new OwnershipMachine();
  for (const vm of ['v', 'w']) machine.apply({ type: 'register', vm, host: 'b' });
  const world = { nowMs: 0, dead: ['b'], hasLeader: true, runs: 0, problem: null as string | null };
  const fence = new Fence({
    self: 'a',
    applied: { machine },
    fencing: { command, afterMs: 10, timeoutMs: 1 },
    deadHosts: () => world.dead,
    hasLeader: () => world.hasLeader,
    nowMs: () => world.nowMs,
    run: () => {
      world.runs += 1;
      return Promise.resolve(world.problem);
    },
  });
  fence.look();
  return { machine, world, fence };
}

test('the command runs once the host was dead for long enough, and once for all its VMs', async () => {
  const { machine, world, fence } = scene();
  await assert.rejects(fence.secure('v'), /has not passed/);
  world.nowMs = 10;
  assert.deepEqual([await fence.secure('v'), await fence.secure('w'), world.runs], [1, 1, 1]);
  machine.apply({ type: 'register', vm: 'late', host: 'b' });
  await assert.rejects(fence.secure('late'), /after the command/);
});

test('a failed command proves nothing, and is repeated after a pause', async () => {
  const { world, fence } = scene();
  Object.assign(world, { nowMs: 10, problem: 'no route' });
  await assert.rejects(fence.secure('v'), /no route/);
  await assert.rejects(fence.secure('v'), /has not passed/);
  Object.assign(world, { nowMs: 20, problem: null });
  assert.deepEqual([await fence.secure('v'), world.runs], [1, 2]);
});

test('a host that answers or starts while the command runs is not fenced', async () => {
  for (const starts of [false, true]) {
    const { machine, world, fence } = scene();
    world.nowMs = 10;
    const secured = fence.secure('v');
    if (starts) machine.apply({ type: 'begin', host: 'b', life: 2, nonce: '' });
    else world.dead = [];
    await assert.rejects(secured, /came back/);
  }
});

test('time without a leader does not count', async () => {
  const { world, fence } = scene();
  Object.assign(world, { nowMs: 100, hasLeader: false });
  fence.look();
  world.hasLeader = true;
  await assert.rejects(fence.secure('v'), /has not passed/);
});

test('an owner that starts again before the claim is answered keeps the heir from starting', () => {
  const { machine, fence } = scene();
  const requireStillOff = fence.watchOwner('v');
  requireStillOff();
  machine.apply({ type: 'begin', host: 'b', life: 2, nonce: '' });
  assert.throws(requireStillOff, /came back/);
});

test('nothing is fenced without a command that names the host', async () => {
  await assert.rejects(scene([]).fence.secure('v'), /is not set/);
  for (const said of ['off @HOST@', ['true'], ['', '@HOST@']])
    assert.equal(FENCING.command.read(said), null);
});

test('only exit status 0 in time is success', async () => {
  const run = (command: readonly string[], timeoutMs = 600_000) =>
    runFencingCommand({ command, timeoutMs, afterMs: 0 }, 'b', new AbortController().signal);
  assert.equal(await run(['test', '@HOST@', '=', 'b']), null);
  assert.equal(await run(['sh', '-c', 'echo no route >&2; exit 3']), 'sh ended with 3: no route');
  assert.equal(await run(['sleep', '600'], 1), 'sleep did not end in time');
  assert.match((await run(['/no/such/program'])) ?? '', /ENOENT/);
});
