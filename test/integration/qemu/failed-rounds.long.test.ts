/** Faults during pre-copy that end the migration, and leave the VM running at its source. */
import assert from 'node:assert/strict';
import { rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { until, untilEqual } from '../../util/until.ts';
import {
  countsOn,
  isConnected,
  LOUD,
  processesOf,
  qemuDirectories,
  start,
  startEndlessMigration,
  states,
  withHosts,
} from './hosts.ts';

async function killDestinations(cluster: DemoCluster, count: number): Promise<readonly number[]> {
  const killed: number[] = [];
  await until(() => {
    const pid = processesOf(cluster, 1).find((each) => !killed.includes(each));
    if (pid !== undefined && process.kill(pid, 'SIGKILL')) killed.push(pid);
    return killed.length === count;
  }, `${count} destination QEMUs are started`);
  return killed;
}

test('a migration survives ten deaths of the destination QEMU, but fails if they continue, and the VM keeps running', () =>
  withHosts(async (hosts) => {
    const { cluster, a, b, watch } = hosts;
    await start(hosts, LOUD);
    const failing = await startEndlessMigration(a);
    await killDestinations(cluster, 17);
    await assert.rejects(failing.migration, { code: 'ERR_DWCP_GUEST_FAILED' });
    await countsOn(watch, 10);
    assert.deepEqual(await states(a), ['running']);
    assert.ok(!(await states(b)).includes('running'));
    await untilEqual(() => states(b), [], 'the destination forgets the VM');
    await until(() => qemuDirectories(cluster, 1).length === 0, 'its folder is removed');
    const { migration } = await startEndlessMigration(a);
    const killed = await killDestinations(cluster, 10);
    const isNext = (pid: number) => !killed.includes(pid) && isConnected(pid);
    await until(() => processesOf(cluster, 1).some(isNext), 'the next destination QEMU waits');
    await a.setMaxBandwidth('b', 0);
    assert.equal((await migration).verified, true);
    await countsOn(watch, 10);
  }));

test("unplugging a device during pre-copy fails the migration with the device's name, and the VM keeps running", () =>
  withHosts(async (hosts) => {
    const path = join(hosts.cluster.directory, 'monitor');
    const usb = ['-device', 'qemu-xhci', '-device', 'usb-tablet,id=tablet'];
    await start(hosts, [...LOUD, ...usb, '-qmp', `unix:${path},server=on,wait=off`]);
    const monitor = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
    const { migration } = await startEndlessMigration(hosts.a);
    await monitor.ask('device_del', { id: 'tablet' }).finally(() => monitor.close());
    await hosts.a.setMaxBandwidth('b', 0);
    await assert.rejects(migration, /"vm" changed during the migration: device tablet/);
    await countsOn(hosts.watch, 10);
  }));

test('truncating a RAM file during pre-copy fails the migration with that cause, and the agent and VM keep running', (t) =>
  withHosts(async (hosts) => {
    const file = `/dev/shm/dwcp-test-ram-${process.pid}`;
    t.after(() => rmSync(file, { force: true }));
    const backend = `memory-backend-file,mem-path=${file}`;
    await start(
      hosts,
      LOUD.map((arg) => arg.replace('memory-backend-memfd', backend)),
    );
    const { migration } = await startEndlessMigration(hosts.a);
    // The guest never touches the random filler data in its upper memory.
    truncateSync(file, 24 * 2 ** 20);
    await hosts.a.setMaxBandwidth('b', 0);
    await assert.rejects(migration, /a RAM file of "vm" was truncated/);
    await countsOn(hosts.watch, 10);
    // The agent may have last polled the guest while the migration had it paused.
    await until(
      async () => (await states(hosts.a)).join() === 'running',
      'it is listed as running',
    );
  }));
