/**
 * Features that only the QEMU model has: seeded faults, an agent's death, and the guest log's view
 * of post-copy.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GuestWrites } from '../../sim/checkers/guest-writes.ts';
import { QEMU_FAULTS, type QemuFault } from '../../sim/hypervisor/qemu/faults.ts';
import type { SimQemu } from '../../sim/hypervisor/qemu/qemu.ts';
import { boot, type Client, poll } from './client.ts';
import { Migration, migrate, SLOW } from './migration.ts';
import { ModelFixture } from './model-fixture.ts';

const SECOND_US = 1_000_000;

/** A fixture in which `fault` strikes once, after the test has armed it. */
class FaultyRun {
  readonly fixture: ModelFixture;
  isArmed = false;
  readonly #probe: string;

  constructor(fault: QemuFault) {
    this.#probe = QEMU_FAULTS[fault];
    this.fixture = new ModelFixture((asked) => asked === fault && this.isArmed && !this.hasStruck);
  }

  get hasStruck(): boolean {
    return (this.fixture.world.probes.counts()[this.#probe] ?? 0) > 0;
  }

  /** Repeats a command until the fault has struck. */
  provoke(qemu: Client, command: string): Promise<void> {
    this.isArmed = true;
    return poll(async () => {
      await qemu.ask(command);
      return this.hasStruck;
    }, 'the fault never strikes');
  }
}

test('a command to an unresponsive QEMU times out, and still runs afterwards', async () => {
  const run = new FaultyRun('silence');
  const qemu = await boot(run.fixture);
  await assert.rejects(run.provoke(qemu, 'system_reset'), { code: 'ERR_DWCP_TIMEOUT' });
  const resets = qemu.events.length;
  await run.fixture.until(() => qemu.events.length > resets, 'the command is lost');
});

test('a delayed reply does not delay the event that precedes it', async () => {
  const run = new FaultyRun('lateAnswer');
  const { world } = run.fixture;
  const qemu = await boot(run.fixture);
  let eventUs = 0;
  qemu.process.onEvent(() => {
    eventUs = world.nowUs;
  });
  await run.provoke(qemu, 'system_reset');
  assert.ok(world.nowUs - eventUs > 3_000);
});

test('a destination killed by an injected fault is recorded as a possible loss of its VM', async () => {
  const run = new FaultyRun('destinationDeath');
  const { destination } = await Migration.prepare(run.fixture);
  await run.provoke(destination, 'announce-self').catch(() => {});
  await destination.hasExited();
  assert.match(run.fixture.guests.world.log.vm('vm').lostBecause ?? '', /a fault killed/);
});

test('a simulated operator pauses a VM and resumes it later', async () => {
  const run = new FaultyRun('operatorPause');
  const { source } = await migrate(run.fixture, SLOW);
  const history = run.fixture.guests.world.log.vm('vm');
  await run.provoke(source, 'announce-self');
  await run.fixture.until(() => history.isPausedByOperator, 'nobody pauses the VM');
  await source.waitForEvent('RESUME');
  assert.deepEqual(source.events, ['setup', 'active', 'STOP', 'RESUME']);
  assert.equal(history.isPausedByOperator, false);
});

test('a command that an agent sent before its death still runs', async () => {
  const fixture = new ModelFixture();
  const qemu = await boot(fixture);
  qemu.send('stop');
  fixture.guests.host.crash();
  fixture.guests.host.restart();
  assert.equal(await qemu.successor().runState(), 'paused');
  assert.deepEqual(qemu.events, []);
});

async function inPostcopy(fixture: ModelFixture): Promise<Migration> {
  const both = ['postcopy-ram'];
  const parameters = { ...SLOW.parameters, 'max-postcopy-bandwidth': 100 };
  const migration = await migrate(fixture, { source: both, destination: both, parameters });
  await migration.destination.ask('cont');
  migration.passShut();
  await migration.source.ask('migrate-start-postcopy');
  await migration.destination.waitForEvent('RESUME');
  return migration;
}

test('in post-copy the guest runs while its pages arrive, and hangs when they stop', async () => {
  const fixture = new ModelFixture();
  const migration = await inPostcopy(fixture);
  const [source, destination] = fixture.qemus as [SimQemu, SimQemu];
  const counterAfter = (us: number): number => {
    fixture.world.run(fixture.world.nowUs + us);
    destination.catchUp();
    return destination.counter;
  };
  assert.ok(counterAfter(50_000) > source.counter);
  migration.cut();
  assert.equal(counterAfter(SECOND_US), counterAfter(SECOND_US));
  assert.equal(new GuestWrites(fixture.guests.world.log).check(), null);
});

test('the model detects a page that post-copy delivers with the wrong content', async () => {
  const fixture = new ModelFixture();
  await inPostcopy(fixture);
  const [, destination] = fixture.qemus as [SimQemu, SimQemu];
  assert.ok(destination.missingPages.has(63));
  destination.writeReceivedPage(63, null);
  const finding = new GuestWrites(fixture.guests.world.log).check();
  assert.match(finding?.message ?? '', /another page 63/);
});
