/** The direct path for libvirt's domains, on real libvirt. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import type { MigrateOptions } from '../../../src/ports/migration.ts';
import { until } from '../../util/until.ts';

const RAM = '/var/lib/libvirt/qemu/ram';
const VM = 'vm1';
const qmp = (host: LabHost, command: object): Promise<string> =>
  host.virsh('qemu-monitor-command', VM, JSON.stringify(command));

async function leavesRamOut(host: LabHost): Promise<boolean> {
  const capabilities = await qmp(host, { execute: 'query-migrate-capabilities' });
  const all: { capability: string; state: boolean }[] = JSON.parse(capabilities).return;
  return all.some(({ capability, state }) => capability === 'x-ignore-shared' && state);
}

test('a domain gets shared RAM, then takes the direct path, and x-ignore-shared is off after every outcome', async () => {
  await withLibvirtCluster({}, async (lab) => {
    const [a, b] = [lab.host('a'), lab.host('b')];
    const migrate = (from: string, options: MigrateOptions) =>
      lab.client(from).migrate(VM, options, () => {});
    // Each tick checks 100 pages, so that 40 ticks check all of them.
    const checksAllOn = (host: string): Promise<void> => lab.countsOn(host, VM, 40);
    const devices = "<video><model type='vga'/></video>";
    await lab.launch('a', { name: VM, dirtyBytesPerSec: 20 * 2 ** 20, devices });
    await lab.client('a').adoptDomain({ name: VM });

    await assert.rejects(migrate('a', { to: 'b', hold: true }), {
      message: /its RAM is not shared/,
      hint: /one migration with --shared-ram/,
    });
    const first = await migrate('a', { to: 'b', sharedRam: true });
    assert.equal(first.memory, 'stream');
    assert.doesNotMatch(await b.virsh('dumpxml', '--inactive', VM), /memoryBacking/);

    for (const [from, to, verify] of [
      ['b', 'a', 'after'],
      ['a', 'b', 'strict'],
    ] as const) {
      const { memory, memoryReason, verified, comparedPages } = await migrate(from, { to, verify });
      assert.deepEqual(
        { memory, memoryReason, verified, comparedPages },
        { memory: 'direct', memoryReason: null, verified: true, comparedPages: 4096 },
      );
      await checksAllOn(to);
      assert.equal(await leavesRamOut(lab.host(to)), false);
    }

    // A destination QEMU that is stopped reads nothing, so Perform waits, perhaps before the pause.
    const stallAtSwitchover = async (): Promise<{ pid: number; migrationId: string }> => {
      const { migrationId } = await lab.client('b').hold(VM, { to: 'a', hold: true }, () => {});
      const pid = a.qemuPid(VM);
      assert.ok(pid !== null);
      process.kill(pid, 'SIGSTOP');
      lab
        .client('b')
        .cutover(migrationId, () => {})
        .catch(() => {});
      const isPerforming = async () =>
        /"status":"(active|device|pre-switchover)"/.test(
          await qmp(b, { execute: 'query-migrate' }),
        );
      await until(isPerforming, 'the switchover');
      assert.equal(await leavesRamOut(b), true);
      return { pid, migrationId };
    };
    const recovers = async (): Promise<void> => {
      await until(async () => !(await leavesRamOut(b)), 'x-ignore-shared is off');
      await until(async () => (await a.virsh('list', '--all', '--name')) === '', 'a is empty');
      const isIdle = async () => !(await lab.client('b').guests())[0]?.migrationId;
      await until(isIdle, 'the migration has ended');
      await checksAllOn('b');
    };
    process.kill((await stallAtSwitchover()).pid, 'SIGKILL');
    await recovers();

    const { pid, migrationId } = await stallAtSwitchover();
    await lab.killAgent('b');
    process.kill(pid, 'SIGKILL');
    await until(async () => !(await leavesRamOut(b)), 'x-ignore-shared is off without an agent');
    await lab.startAgent('b');
    // A held migration outlasts its agent, unless it has failed by now.
    await lab
      .client('b')
      .cancel(migrationId)
      .catch(() => {});
    await recovers();

    await lab.settled();
    await b.virsh('suspend', VM);
    assert.equal((await migrate('b', { to: 'a' })).memory, 'direct');
    assert.equal(await a.virsh('domstate', VM), 'paused');
    await a.virsh('resume', VM);
    await checksAllOn('a');

    await b.run('mount', '--bind', '/var/lib/libvirt/images', RAM);
    assert.equal((await migrate('a', { to: 'b' })).memory, 'stream');
    await checksAllOn('b');
    assert.deepEqual(lab.repeatedTicks(VM), []);
  });
});
