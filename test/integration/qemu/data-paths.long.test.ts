/** How a guest's data path, and the reason for it, are shown to an operator. */
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import type { GuestStatus } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import { countsOn, directory, type Hosts, LOUD, start, withHosts } from './hosts.ts';

const CAUSE = 'cannot track the writes of this QEMU: .*PTRACE_SEIZE';

async function dwcp({ cluster }: Hosts, host: string, ...argv: string[]): Promise<string> {
  const args = ['bin/dwcp.js', ...argv, '--config', join(cluster.directory, `${host}.yaml`)];
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  return (await promisify(execFile)(process.execPath, args, { env })).stdout;
}

test("a VM that cannot be traced falls back to QEMU's migration stream, and list, status and receipt give the cause", (t) =>
  withHosts(async (hosts) => {
    const { a, watch } = hosts;
    const program = join(directory, 'tracer');
    execFileSync('g++', ['-o', program, 'test/integration/qemu/tracer.cc']);
    await start(hosts, LOUD);
    const isListed = (dataPath: string) => async () => (await a.guests())[0]?.memory === dataPath;
    await until(isListed('direct'), 'the agent has tried the direct path');
    const tracer = spawn(program, [String((await a.guests())[0]?.pid)]);
    t.after(() => tracer.kill('SIGKILL'));
    const [output] = await once(tracer.stdout, 'data');
    if (String(output) !== 'traced\n') return t.skip('this user may not trace a QEMU');

    // The bandwidth limit keeps the migration running while the test reads the agent's status.
    await a.setMaxBandwidth('b', 10_000);
    const migrateArgs = ['migrate', 'vm', '--max-downtime', '5000', '--to'];
    const migration = dwcp(hosts, 'a', ...migrateArgs, 'b');
    await Promise.race([migration, until(isListed('stream'), 'the move has chosen its data path')]);
    // A traced process cannot be frozen for switchover, so end the tracer.
    tracer.kill('SIGKILL');
    await once(tracer, 'exit');
    const [listed] = JSON.parse(await dwcp(hosts, 'a', 'vm', 'list', '--json')) as GuestStatus[];
    assert.match(`${listed?.memory} ${listed?.memoryReason}`, new RegExp(`^stream ${CAUSE}`));
    for (const argv of [['vm', 'list'], ['status']]) {
      const line = new RegExp(`^vm will migrate through QEMU's migration stream: ${CAUSE}`, 'm');
      assert.match(await dwcp(hosts, 'a', ...argv), line);
    }
    await a.setMaxBandwidth('b', 0);
    assert.match(
      await migration,
      new RegExp(`^memory was sent through QEMU's migration stream: ${CAUSE}`, 'm'),
    );
    assert.match(await migration, /^16384 pages compared, 0 differ$/m);
    await countsOn(watch, 10);

    assert.match(
      await dwcp(hosts, 'b', ...migrateArgs, 'a'),
      /^memory was sent over the direct path \(shared RAM\)$/m,
    );
    await countsOn(watch, 10);
  }));
