import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  HostShutdown,
  type LocalVm,
  type ShutdownInput,
} from '../../../src/protocols/vms/host-shutdown.ts';

/** A shutdown that began at second 0, with a limit of 100 s. */
function shutdownWith(vms: 'stop' | 'migrate') {
  const core = new HostShutdown({ vms, timeoutMs: 100_000 }, 0);
  const at = (
    second: number,
    states: Readonly<Record<string, LocalVm['state']>>,
    rest: Partial<ShutdownInput> = {},
  ): string => {
    const vms = Object.entries(states).map(([name, state]) => ({ name, state }));
    const effects = core.step({
      nowUs: second * 1e6,
      vms,
      migrations: [],
      plannedEvacuations: [],
      ...rest,
    });
    const actions = effects.filter(({ type }) => type !== 'log');
    return actions.map((action) => Object.values(action).join(' ')).join(', ');
  };
  return { core, at };
}

const leaving = { migrationId: 'out', vm: 'v', isLeaving: true };

test('all VMs get repeated power button presses in parallel, and a VM that ignores them is killed', () => {
  const { core, at } = shutdownWith('stop');
  assert.equal(at(0, { v: 'running', w: 'running' }), 'pressButton v, pressButton w');
  assert.equal(at(1, { v: 'running' }), '');
  assert.equal(at(99, { v: 'running' }), 'pressButton v');
  assert.equal(at(100, { v: 'running' }), 'kill v');
  assert.equal(at(101, {}), 'settle');
  core.step('settled');
  assert.deepEqual(core.progress, { isOver: true, remaining: [], killed: ['v'] });
});

test('a VM that can be saved is killed only once that has failed, and its save gets its own time', () => {
  const { core, at } = shutdownWith('stop');
  const v = { name: 'v', state: 'running', save: 'insteadOfKill' } as const;
  assert.equal(
    at(0, {}, { vms: [v, { ...v, name: 'w', save: 'atOnce' }] }),
    'pressButton v, save w',
  );
  assert.equal(at(1, { w: 'running' }), 'pressButton w');
  assert.equal(at(100, {}, { vms: [v] }), 'save v');
  assert.equal(at(200, { v: 'other' }), '');
  assert.deepEqual(core.progress.killed, []);
  assert.equal(at(201, { v: 'running' }), 'kill v');
});

test('a paused VM is resumed to shut down, and killed if it stays paused', () => {
  const { at } = shutdownWith('stop');
  assert.equal(at(0, { v: 'paused', w: 'paused' }), 'resume v, resume w');
  assert.equal(at(1, { v: 'running', w: 'paused' }), 'pressButton v');
  assert.equal(at(30, { w: 'paused' }), 'kill w');
});

test("a VM frozen for switchover is left alone, and delays the host's shutdown only up to the timeout", () => {
  const { core, at } = shutdownWith('stop');
  assert.deepEqual(
    [0, 159, 160].map((second) => at(second, { v: 'other' })),
    ['', '', 'settle'],
  );
  core.step('settled');
  assert.deepEqual(core.progress, { isOver: true, remaining: ['v'], killed: [] });
});

test('host shutdown cancels an incoming migration immediately, and an outgoing one after a delay', () => {
  const { at } = shutdownWith('stop');
  const migrations = [leaving, { migrationId: 'in', vm: 'w', isLeaving: false }];
  assert.equal(at(0, { v: 'running' }, { migrations }), 'cancel in');
  assert.equal(at(30, { v: 'paused' }, { migrations: [leaving] }), 'cancel out');
  assert.equal(at(31, { v: 'running' }), 'pressButton v');
  assert.equal(at(130, { v: 'running' }), 'pressButton v');
});

test('a VM that the evacuation skips shuts down immediately, and one that migrates slowly after the timeout', () => {
  const { at } = shutdownWith('migrate');
  const both = { v: 'running', w: 'running' } as const;
  const whileMigrating = { plannedEvacuations: ['v'], migrations: [leaving] };
  assert.deepEqual([at(0, both), at(2, both)], ['', 'evacuate']);
  assert.equal(at(3, both, { plannedEvacuations: 'planning' }), '');
  assert.equal(at(4, both, whileMigrating), 'pressButton w');
  assert.equal(at(99, { v: 'running' }, whileMigrating), '');
  assert.equal(at(100, { v: 'running' }, whileMigrating), 'endEvacuation, cancel out');
  assert.equal(at(101, { v: 'running' }), 'pressButton v');
});

test('an evacuation that stalls, for example without a quorum, is abandoned early', () => {
  const { at } = shutdownWith('migrate');
  const steps = [2, 29, 30, 31].map((second) =>
    at(second, { v: 'running' }, { plannedEvacuations: ['v'] }),
  );
  assert.deepEqual(steps, ['evacuate', '', 'endEvacuation', 'pressButton v']);
});

test('a VM that appears at the last moment is shut down too', () => {
  const { core, at } = shutdownWith('stop');
  assert.equal(at(0, {}), 'settle');
  core.step('settled');
  assert.equal(at(1, { v: 'running' }), 'pressButton v');
  assert.equal(core.progress.isOver, false);
});
