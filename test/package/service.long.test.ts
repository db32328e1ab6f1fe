/** examples/service, copied into a project that has installed the package. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Client } from '../../examples/service/client.ts';
import { readJournal } from '../../examples/service/meter.ts';
import type { Vm } from '../../examples/service/records.ts';
import { clientOf, ready } from '../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../util/separate-hosts.ts';
import { untilEqual } from '../util/until.ts';
import { checkout, compile, install, installed, project, uninstall } from './project.ts';

const HOSTS = ['a', 'b', 'c'];
const example = join(installed, 'examples/service');
const command = join(installed, 'bin/dwcp.js');

/** Makes main.js look like `dwcp agent --json --config`, which is what the cluster starts. */
const AS_AGENT = `
  process.argv.splice(2, 3);
  await import('./main.js');
  console.log('{"type":"ready"}');`;

before(() => {
  install();
  const fastify = 'node_modules/fastify';
  if (!existsSync(join(project, fastify)))
    symlinkSync(join(checkout, fastify), join(project, fastify));
  cpSync(example, project, { recursive: true });
  compile('--skipLibCheck', ...readdirSync(example));
});
after(uninstall);

function startService(): Promise<SeparateCluster> {
  const found = execFileSync(process.execPath, [join(checkout, 'scripts/qemu.mjs')]);
  const { binary, args, env } = JSON.parse(String(found));
  const program = join(project, 'as-agent.js');
  writeFileSync(program, AS_AGENT);
  const settings = {
    qemu: { binary, args, env },
    group: { electionMs: 1000 },
    // The test powers the host off itself.
    fencing: { command: ['/usr/bin/true', '@HOST@'], afterMs: 10_000 },
  };
  return startSeparateCluster({ program, settings }, ({ host, local }) => ({
    flags: (_, name) => [host(name).address, join(local, 'meter')],
  }));
}

test('the service example keeps its quota, its VMs, its bills and its feed right on three real hosts', async (context) => {
  const cluster = await startService();
  const ended = new AbortController();
  context.after(() => ended.abort());
  context.after(cluster.stop);
  const client = new Client(HOSTS.map((host) => `http://${cluster.host(host).address}:8080`));
  const account = async () =>
    (await client.call<{ vms: Record<string, Vm>; usedSeconds: number }>('GET', '/red')) ??
    assert.fail('the tenant is gone');
  const fed = new Map<string, Vm | null>();
  const follow = async () => {
    for await (const event of client.events('red', ended.signal)) {
      if (event === 'reset') fed.clear();
      else fed.set(event.name, event.vm);
    }
  };
  const placesOf = (vms: Iterable<Vm | null>) => [...vms].flatMap((vm) => vm?.host ?? []).sort();
  const occupied = async () => [...new Set(placesOf(Object.values((await account()).vms)))];
  const allAgreeOn = async (places: string[]) => {
    const listed = async () => placesOf(Object.values((await account()).vms));
    await untilEqual(listed, places, 'the list has the VMs on these hosts');
    await untilEqual(() => placesOf(fed.values()), places, 'so has the feed');
    for (const host of HOSTS) {
      const count = async () => (await clientOf(cluster, host).guests()).length;
      await untilEqual(count, places.filter((it) => it === host).length, `so has ${host}`);
    }
  };

  await client.call('PUT', '/red', { quota: 3 });
  void follow();
  const order = (_: unknown, index: number) =>
    client.call<{ vm: string }>('POST', '/red/vms', { key: `k${index}`, memoryMib: 32 });
  const answers = await Promise.all(Array.from({ length: 9 }, order));
  const vms = answers.flatMap((answer) => answer?.vm ?? []).sort();
  assert.deepEqual(vms, ['red-1', 'red-2', 'red-3']);
  await allAgreeOn(HOSTS);

  await cluster.host('c').powerOff();
  await untilEqual(occupied, ['a', 'b'], 'the VM of c has failed over');
  await cluster.host('c').powerOn();
  await cluster.restart('c');
  await ready(cluster);
  await allAgreeOn(HOSTS);

  process.kill(cluster.pid('b'), 'SIGTERM');
  await cluster.waitForExit('b');
  await cluster.restart('b');
  await ready(cluster);
  await client.call('POST', '/red/vms/red-1/stop');
  await untilEqual(() => fed.get('red-1')?.state, 'stopped', 'the VM has stopped');
  await client.call('POST', '/red/vms/red-1/start');
  await allAgreeOn(HOSTS);

  for (const vm of vms) await client.call('DELETE', `/red/vms/${vm}`);
  await allAgreeOn([]);
  const unbilled = async () => {
    const journals = HOSTS.map((host) => readJournal(cluster.host(host).file('meter'))['red'] ?? 0);
    assert.ok(journals.every((seconds) => seconds > 0));
    return journals.reduce((sum, seconds) => sum + seconds) - (await account()).usedSeconds;
  };
  await untilEqual(unbilled, 0, 'the bill is the sum of the journals');
});

function run(...args: readonly string[]): string {
  // A child that inherits this variable reports to the test runner instead of printing.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const ran = spawnSync(process.execPath, args, { cwd: project, env, encoding: 'utf8' });
  assert.equal(ran.status, 0, ran.stdout + ran.stderr);
  return ran.stdout;
}

test('the property test of the service example passes', (context) => {
  const preload = `import fc from 'fast-check'; fc.configureGlobal({ seed: 1, numRuns: 3 });`;
  writeFileSync(join(project, 'seed.js'), preload);
  const output = run('--import', './seed.js', 'property.js');
  assert.match(output, /\bpass 1$/m);
  context.diagnostic(output);
});

test('the simulation of the service example is deterministic for each seed', (context) => {
  context.diagnostic(
    run(command, 'sim', 'run', 'scenario.js', '--seeds', '1..2', '--check-determinism'),
  );
});
