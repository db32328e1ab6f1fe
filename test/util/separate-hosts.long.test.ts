import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { commandLine } from '../../src/hypervisors/process/find.ts';
import { ready } from './cluster.ts';
import { startSeparateCluster } from './separate-hosts.ts';
import { until } from './until.ts';

const isRunning = (pid: number): boolean => commandLine(pid).length > 0;

test('test hosts have their own network interfaces and files, and a host restarts after a power cut', async (t) => {
  const cluster = await startSeparateCluster();
  t.after(() => cluster.stop());
  const [a, b] = [cluster.host('a'), cluster.host('b')];
  const list = async (host: typeof a, path: string) => (await host.run('ls', path)).split('\n');
  b.ip('tuntap add tap0 mode tap');
  writeFileSync(b.file('own'), '');
  writeFileSync(join(cluster.shared, 'common'), '');
  for (const [path, name, seers] of [
    ['/sys/class/net', 'tap0', [b]],
    [cluster.local, 'own', [b]],
    [cluster.shared, 'common', [a, b]],
    [cluster.dataDirs[0] ?? '', readdirSync(cluster.dataDirs[0] ?? '').at(-1) ?? '', [a]],
  ] as const) {
    for (const host of [a, b]) {
      const isSeen = (await list(host, path)).includes(name);
      assert.equal(isSeen, new Set(seers).has(host), `${name} on ${host.name}`);
    }
  }

  await b.powerOff();
  await cluster.waitForExit('b');
  await b.powerOn();
  assert.ok(!(await list(b, '/sys/class/net')).includes('tap0'));
  assert.ok((await list(b, cluster.local)).includes('own'));
  await cluster.restart('b');
  await ready(cluster);
});

test('a test that is killed leaves no process and no file', async (t) => {
  const program = fileURLToPath(new URL('hosts/doomed.js', import.meta.url));
  const doomed = spawn(process.execPath, [program], { stdio: ['ignore', 'pipe', 'inherit'] });
  // If the test fails, the open pipe must not keep it from ending.
  t.after(() => doomed.stdout.destroy());
  const [line] = await once(doomed.stdout, 'data');
  const { pids, directory } = JSON.parse(String(line)) as { pids: number[]; directory: string };
  assert.ok(pids.every(isRunning) && existsSync(directory));
  doomed.kill('SIGKILL');
  await until(() => !pids.some(isRunning) && !existsSync(directory), 'nothing is left');
});
