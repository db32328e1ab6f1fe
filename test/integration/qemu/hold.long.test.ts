import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { heldCopyIsCurrent, ready } from '../../util/cluster.ts';
import { until, untilEqual } from '../../util/until.ts';
import { OPERATORS_MONITOR, tell } from '../operator.ts';
import { countsOn, type Hosts, NOISY, qemuDirectories, start, states, withHosts } from './hosts.ts';

const ignore = (): void => {};

async function dwcp({ cluster }: Hosts, ...args: readonly string[]): Promise<string> {
  const config = ['--config', join(cluster.directory, 'a.yaml')];
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const all = ['bin/dwcp.js', ...args, ...config];
  return (await promisify(execFile)(process.execPath, all, { env })).stdout;
}

test('a held migration survives a restart of both agents and a refused cutover, and then completes verified', async () => {
  await withHosts(async (hosts) => {
    const { cluster, a, b, watch } = hosts;
    const dataDir = cluster.dataDirs[0] ?? '';
    await start(hosts, [...NOISY, ...OPERATORS_MONITOR]);
    const printed = await dwcp(hosts, 'migrate', 'vm', '--to', 'b', '--hold');
    const id = /dwcp cutover (\w+)/.exec(printed)?.[1] ?? assert.fail(printed);
    assert.match(await dwcp(hosts, 'status'), /vm \(\w+\) is held: .*predicted downtime \d+ ms/);
    await heldCopyIsCurrent(b);
    for (const [host, record] of [
      ['b', 'incoming'],
      ['a', 'outgoing'],
    ] as const) {
      await until(() => existsSync(join(cluster.directory, host, 'data', record, id)));
      await cluster.crash(host);
      await cluster.restart(host);
      await ready(cluster);
      await heldCopyIsCurrent(a);
      await heldCopyIsCurrent(b);
    }
    assert.deepEqual([await states(a), await states(b)], [['running'], []]);

    const node = { driver: 'null-co', 'node-name': 'spare' };
    await tell(dataDir, 'blockdev-add', node);
    await tell(dataDir, 'blockdev-add', { ...node, 'node-name': 'other' });
    const job = { 'job-id': 'job', device: 'spare', target: 'other', sync: 'none' };
    await tell(dataDir, 'blockdev-backup', job);
    for (const agent of [a, b]) {
      await assert.rejects(agent.cutover(id, ignore), {
        message: /^no cutover: /,
        hint: /still held/,
      });
    }
    await tell(dataDir, 'job-cancel', { id: 'job' });
    await untilEqual(() => tell(dataDir, 'query-jobs'), [], 'the job has ended');
    for (const name of ['spare', 'other'])
      await tell(dataDir, 'blockdev-del', { 'node-name': name });

    const lines = (await dwcp(hosts, 'cutover', id, '--json')).trim().split('\n');
    const { receipt } = JSON.parse(lines.at(-1) ?? '');
    assert.deepEqual([receipt.verified, receipt.memory], [true, 'direct']);
    assert.ok(receipt.heldPages > 0, 'the pages at the destination were compared, and kept');
    assert.ok(receipt.stoppedMs <= receipt.cutoverMs && receipt.cutoverMs < receipt.totalMs);
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [[], ['running']]);

    const cutoverAt = Date.now() + 1_500;
    const back = await b.migrate('vm', { to: 'a', cutoverAt }, ({ phase }) => {
      if (phase === 'stopAndCopy') assert.ok(Date.now() >= cutoverAt);
    });
    assert.deepEqual([back.verified, back.cutoverMs !== null], [true, true]);

    await untilEqual(() => qemuDirectories(cluster, 1), [], 'the last source is gone');
    await a.hold('vm', { to: 'b' }, ignore);
    await a.stopVm('vm', true);
    await untilEqual(() => qemuDirectories(cluster, 1), [], 'the stop has ended the hold');
  });
});

test("holding a migration that needs QEMU's migration stream is refused before the destination starts a QEMU", async () => {
  await withHosts(async (hosts) => {
    await start(hosts, NOISY, 'stream');
    await assert.rejects(hosts.a.hold('vm', { to: 'b' }, ignore), {
      code: 'ERR_DWCP_UNSUPPORTED',
      message: /cannot be held, because it needs QEMU's migration stream: ./,
    });
    assert.deepEqual(await hosts.b.migrations(), []);
  });
});
