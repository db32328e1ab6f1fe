/** Run states and settings outside a migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boot, type Client, capabilities, launch, poll } from './client.ts';
import type { OpenFixture } from './fixture.ts';

export function runStateBehaviour(open: OpenFixture): void {
  test('stop and cont change the run state once, and a reset leads back to prelaunch', async (t) => {
    const qemu = await launch(open(t));
    const states: string[] = [];
    for (const command of ['stop', 'cont', 'cont', 'announce-self', 'stop', 'stop']) {
      await qemu.ask(command, command === 'announce-self' ? ANNOUNCE : {});
      states.push(await qemu.runState());
    }
    assert.deepEqual(states, ['prelaunch', 'running', 'running', 'running', 'paused', 'paused']);
    await qemu.ask('system_reset');
    await qemu.reaches('prelaunch');
    assert.deepEqual(qemu.events, ['RESUME', 'STOP', 'RESET']);
  });

  test('QEMU exits when the guest shuts down on the power button', async (t) => {
    const qemu = await boot(open(t));
    await pressUntilShutdown(qemu);
    await qemu.hasExited();
    assert.deepEqual([...new Set(qemu.events)], ['POWERDOWN', 'SHUTDOWN']);
  });

  test('a guest may ignore the power button', async (t) => {
    const qemu = await boot(open(t), { ignoresPowerButton: true });
    await qemu.ask('system_powerdown');
    await qemu.waitForEvent('POWERDOWN');
    for (let turn = 0; turn < 100; turn += 1) assert.equal(await qemu.runState(), 'running');
  });

  test("with -no-shutdown QEMU outlives the guest's shutdown, and refuses cont without a reset", async (t) => {
    const qemu = await boot(open(t), { outlivesShutdown: true });
    await pressUntilShutdown(qemu);
    await qemu.reaches('shutdown');
    assert.deepEqual([...new Set(qemu.events)], ['POWERDOWN', 'SHUTDOWN', 'STOP']);
    await qemu.refuses('cont', {}, /Resetting the Virtual Machine is required/);
  });

  test('migration capabilities default to off, and a rejected change sets none of them', async (t) => {
    const qemu = await launch(open(t));
    const enabled = async (): Promise<string[]> => {
      const all = await qemu.ask<{ capability: string; state: boolean }[]>(
        'query-migrate-capabilities',
      );
      return all.filter(({ state }) => state).map(({ capability }) => capability);
    };
    const set = 'migrate-set-capabilities';
    await qemu.refuses(set, capabilities('events', 'no-such'), /does not accept value 'no-such'/);
    await qemu.refuses(set, capabilities('events', 'switchover-ack'), /requires capability/);
    assert.deepEqual(await enabled(), []);
    await qemu.enable('switchover-ack', 'return-path', 'auto-converge');
    assert.deepEqual(await enabled(), ['auto-converge', 'return-path', 'switchover-ack']);
  });

  test('migration parameters start at their defaults, and a rejected change sets none of them', async (t) => {
    const qemu = await launch(open(t));
    const set = 'migrate-set-parameters';
    await qemu.refuses(set, { 'max-bandwidth': 1, 'no-such': 1 }, /'no-such' is unexpected/);
    await qemu.refuses(set, { 'max-bandwidth': 1, 'downtime-limit': 2_000_001 }, /expects/);
    await qemu.refuses(set, { 'max-cpu-throttle': 19 }, /expects/);
    await qemu.refuses(set, { 'cpu-throttle-initial': 0 }, /expects/);
    const found = await qemu.ask<Record<string, unknown>>('query-migrate-parameters');
    assert.deepEqual(found, { ...found, ...DEFAULTS });
    await qemu.ask(set, { 'downtime-limit': 5 });
    assert.deepEqual(await qemu.ask('query-migrate-parameters'), { ...found, 'downtime-limit': 5 });
  });

  test('a dirty rate is measured in the background', async (t) => {
    const qemu = await launch(open(t));
    const query = () => qemu.ask<Record<string, unknown>>('query-dirty-rate');
    await qemu.ask('calc-dirty-rate', { 'calc-time': 1, 'sample-pages': 4096 });
    await poll(async () => (await query())['status'] === 'measured', 'it is never measured');
    assert.equal(typeof (await query())['dirty-rate'], 'number');
  });

  test('without a migration there is no status, and nothing to cancel or continue', async (t) => {
    const qemu = await boot(open(t));
    await qemu.enable('events');
    await qemu.ask('migrate_cancel');
    await qemu.refuses('migrate-continue', { state: 'pre-switchover' }, /expected state: none/);
    await qemu.refuses('migrate-start-postcopy', {}, /Enable postcopy/);
    await qemu.refuses('migrate-incoming', { uri: 'unix:/none' }, /'-incoming' was not specified/);
    assert.deepEqual(await qemu.migration(), {});
    assert.deepEqual(qemu.events, []);
  });
}

const ANNOUNCE = { initial: 50, max: 550, rounds: 5, step: 100 };
const DEFAULTS = {
  'avail-switchover-bandwidth': 0,
  'cpu-throttle-increment': 10,
  'cpu-throttle-initial': 20,
  'downtime-limit': 300,
  'max-bandwidth': 128 * 2 ** 20,
  'max-cpu-throttle': 99,
  'max-postcopy-bandwidth': 0,
  mode: 'normal',
  'throttle-trigger-threshold': 50,
  'tls-creds': '',
};

/**
 * Repeats the power button press, which a guest that has just started may miss. QEMU may exit
 * before it answers the last one.
 */
function pressUntilShutdown(qemu: Client): Promise<void> {
  return poll(async () => {
    await qemu.ask('system_powerdown').catch(() => qemu.hasExited());
    return qemu.events.includes('SHUTDOWN');
  }, 'the guest ignores the power button');
}
