/** A hole is punched into a VM's RAM while the direct path sends it, as a balloon does. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { until } from '../../util/until.ts';
import { LOUD, PAGES, processesOf, start, startEndlessMigration, withHosts } from './hosts.ts';

test('pages punched after, while and before they are sent all arrive as zeros', () =>
  withHosts(async (hosts) => {
    const { a, cluster } = hosts;
    await start(hosts, LOUD);
    const [ram] = sharedFiles((await a.guests())[0]?.pid ?? 0);
    const { migration } = await startEndlessMigration(a);
    await a.setMaxBandwidth('b', 400_000);
    const isWritten = (): boolean =>
      sharedFiles(processesOf(cluster, 1)[0] ?? 0).some(
        ({ path }) => readFileSync(path).readBigUInt64LE(16 * 2 ** 20) !== 0n,
      );
    await until(isWritten, 'some of the noise has landed');
    execFileSync('fallocate', ['--punch-hole', '-o', '16M', '-l', '16M', ram?.path ?? '']);
    await a.setMaxBandwidth('b', 0);
    const { memory, comparedPages, differentPages } = await migration;
    assert.deepEqual([memory, comparedPages, differentPages], ['direct', PAGES, 0]);
  }));
