/** The process and its connection. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boot, launch } from './client.ts';
import type { OpenFixture } from './fixture.ts';
import { migrate } from './migration.ts';

export function portBehaviour(open: OpenFixture): void {
  test('commands run in order, and an event precedes the answer to its command', async (t) => {
    const qemu = await launch(open(t));
    for (const command of ['cont', 'stop', 'no-such-command', 'cont']) {
      qemu.process.execute(command, {}, (outcome) => {
        qemu.events.push(outcome.ok ? command : outcome.error.code);
      });
    }
    assert.equal(await qemu.runState(), 'running');
    const expected = ['RESUME', 'cont', 'STOP', 'stop', 'ERR_DWCP_QMP', 'RESUME', 'cont'];
    assert.deepEqual(qemu.events, expected);
  });

  test('a suspended QEMU process replies to nothing, and runs the queued commands when it continues', async (t) => {
    const fixture = open(t);
    const [qemu, other] = [await boot(fixture), await launch(fixture)];
    await qemu.freeze();
    assert.ok(qemu.process.isFrozen());
    const stopped = qemu.send('stop');
    for (let turn = 0; turn < 10; turn += 1) await other.runState();
    assert.deepEqual(qemu.events, []);
    qemu.process.thaw();
    await stopped();
    assert.ok(!qemu.process.isFrozen());
    assert.equal(await qemu.runState(), 'paused');
  });

  test('a command that has timed out still runs', async (t) => {
    const qemu = await boot(open(t));
    await qemu.freeze();
    await assert.rejects(qemu.ask('stop'), { code: 'ERR_DWCP_TIMEOUT' });
    qemu.process.thaw();
    assert.equal(await qemu.runState(), 'paused');
  });

  test('the 65th queued command is rejected', async (t) => {
    const qemu = await boot(open(t));
    await qemu.freeze();
    const waiting = Array.from({ length: 64 }, () => qemu.send('query-status'));
    await assert.rejects(qemu.ask('stop'), { code: 'ERR_DWCP_LIMIT' });
    qemu.process.thaw();
    for (const answer of waiting) await answer();
    assert.equal(await qemu.runState(), 'running');
  });

  test('a second client is served only after the first has detached', async (t) => {
    const first = await boot(open(t));
    const second = first.successor();
    const stopped = second.send('stop');
    for (let turn = 0; turn < 10; turn += 1) assert.equal(await first.runState(), 'running');
    first.process.detach();
    await stopped();
    assert.deepEqual([first.events, second.events], [[], ['STOP']]);
    await assert.rejects(first.ask('cont'), { code: 'ERR_DWCP_CLOSED' });
  });

  test('events are lost while no client is connected', async (t) => {
    const migration = await migrate(open(t), { source: ['switchover-ack'] });
    const { source, destination } = migration;
    destination.process.detach();
    await source.ask('stop');
    migration.passShut();
    await source.waitForEvent('completed');
    const next = destination.successor();
    assert.equal((await next.migration()).status, 'completed');
    assert.deepEqual(next.events, []);
  });

  test('the recorded reason for a VM\'s pause defaults to "stopped", and survives an agent restart', async (t) => {
    const qemu = await launch(open(t));
    assert.equal(qemu.process.pauseCause(), 'stopped');
    qemu.process.recordPauseCause('moving');
    qemu.process.detach();
    assert.equal(qemu.successor().process.pauseCause(), 'moving');
  });

  test('killing a suspended QEMU process ends it, fails its commands, and is reported once', async (t) => {
    const qemu = await boot(open(t));
    assert.equal(qemu.process.exitError(), null);
    await qemu.freeze();
    const unanswered = qemu.send('query-status');
    await qemu.successor().kill();
    await assert.rejects(unanswered(), { code: 'ERR_DWCP_GUEST_FAILED' });
    await qemu.hasExited();
    await assert.rejects(qemu.ask('cont'), { code: 'ERR_DWCP_GUEST_FAILED' });
    await assert.rejects(qemu.freeze(), { code: 'ERR_DWCP_GUEST_FAILED' });
    await qemu.kill();
    assert.equal(qemu.process.exitError()?.code, 'ERR_DWCP_GUEST_FAILED');
    assert.ok(!qemu.process.isFrozen());
    assert.equal(qemu.exits.length, 1);
  });
}
