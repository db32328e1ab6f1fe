/** On the direct path, pages arrive while the destination QEMU is still starting. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { linkTargetOf } from '../../../src/hypervisors/process/find.ts';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { countsOn, directory, GUEST, qemu, states } from './hosts.ts';

const HELD = join(directory, 'held');
const MORE = join(directory, 'more.sh');
/** A destination QEMU starts only when the file `HELD` is gone, and `MORE` may change its arguments. */
const WRAPPER = `case "$*" in *-incoming*) while [ -e ${HELD} ]; do sleep 0.05; done; . ${MORE};; esac; exec "$@"`;
const EXTRA_DEVICE = 'set -- "$@" -device virtio-rng-pci';
const PREALLOCATED = `set -- "\${@/share=on/share=on,prealloc=on}"`;

function ramOf(pid: number): readonly string[] {
  const paths = readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`);
  return paths.filter((path) => linkTargetOf(path).includes('dwcp-guest-ram'));
}

test('pages are sent before the destination QEMU has started, and its later refusal leaves the VM running at the source', async (t) => {
  const wrapped = {
    ...qemu,
    binary: '/bin/bash',
    args: ['-c', WRAPPER, 'sh', qemu.binary, ...qemu.args],
  };
  const cluster = await startSeparateCluster({
    settings: { qemu: wrapped, group: { electionMs: 600 } },
  });
  const watch = new TickWatch(cluster.dataDirs);
  t.after(async () => {
    rmSync(HELD, { force: true });
    watch.close();
    await cluster.stop();
  });
  const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
  assert.ok(a !== undefined && b !== undefined);
  await a.startGuest('qemu', 'vm', { args: GUEST.map((arg) => arg.replace('64M', '512M')) });
  await watch.ready();

  const migrateWith = async (more: string) => {
    writeFileSync(MORE, more);
    writeFileSync(HELD, '');
    let isWaiting = false;
    const migration = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, ({ reason }) => {
      isWaiting ||= /waiting for the process/.test(reason);
    });
    migration.catch(() => {});
    await until(() => isWaiting, 'the first round has ended');
    assert.ok(ramOf(cluster.pid('b')).some((path) => statSync(path).blocks > 0));
    await countsOn(watch, 3);
    rmSync(HELD);
    return migration;
  };
  const leavesNothing = async (): Promise<void> => {
    const runs = join(cluster.dataDirs[1] ?? '', 'qemu-guests');
    const isMapped = () =>
      readFileSync(`/proc/${cluster.pid('b')}/maps`, 'utf8').includes('dwcp-guest-ram');
    const isClean = () =>
      readdirSync(runs).length + ramOf(cluster.pid('b')).length === 0 && !isMapped();
    await until(isClean, 'the destination has no run directory and no RAM');
    await until(
      async () => (await b.migrations()).every(({ error }) => error !== null),
      'it has ended there',
    );
    assert.deepEqual(await states(a), ['running']);
  };

  await assert.rejects(migrateWith(EXTRA_DEVICE), { code: 'ERR_DWCP_INCOMPATIBLE' });
  await leavesNothing();

  const { memory, verified } = await migrateWith('');
  assert.deepEqual([memory, verified], ['direct', true]);
  await countsOn(watch, 10);

  writeFileSync(MORE, PREALLOCATED);
  await assert.rejects(
    b.migrate('vm', { to: 'a' }, () => {}),
    /used the VM's RAM while it started/,
  );
  assert.deepEqual(await states(b), ['running']);
  assert.equal((await b.migrate('vm', { to: 'a', maxDowntimeMs: 5_000 }, () => {})).verified, true);
});
