/** The commands of recovery, typed as an administrator would, against real agents. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { clientOf, settled, startCluster } from '../util/cluster.ts';
import { anyError, until } from '../util/until.ts';
import { dwcp } from './command-line.ts';

const SPEC = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
const EMBEDDING = fileURLToPath(new URL('../embedding/agent/program.js', import.meta.url));
const settings = { group: { electionMs: 1000 } };
const PATIENT = { withinMs: 120_000, retriesOn: anyError };

function isAlive(pid: number | undefined): boolean {
  const stat = `/proc/${pid}/stat`;
  return existsSync(stat) && !readFileSync(stat, 'utf8').includes(') Z ');
}

it('a cluster that lost two of three voters is recovered on the survivor, and both hosts rejoin', async (t) => {
  // One of the hosts that rejoin runs a program that embeds the agent.
  const program = (host: string): string | null => (host === 'b' ? EMBEDDING : null);
  const cluster = await startCluster({ settings, program });
  t.after(() => cluster.stop());
  const [a, b] = [clientOf(cluster, 'a'), clientOf(cluster, 'b')];
  for (const [vm, host] of Object.entries({ own: 'a', claimed: 'b', left: 'b', off: 'b' })) {
    await a.defineVm(vm, SPEC);
    await a.startVm(vm, host);
  }
  const pids = new Map(
    [...(await a.guests()), ...(await b.guests())].map((vm) => [vm.name, vm.pid]),
  );
  await settled(cluster);
  assert.match(
    await dwcp(cluster, 'a', 'group', 'recover', '--host-is-fenced'),
    /^1 .*has a quorum/s,
  );
  // The VMs of b stay alive, to show what becomes of old copies. The survivor restarts, and so
  // knows its VMs only from log entries that it cannot apply.
  await Promise.all(['a', 'b', 'c'].map(cluster.crash));
  await cluster.restart('a');
  const dryRun = await dwcp(cluster, 'a', 'group', 'recover', '--dry-run');
  assert.match(dryRun, /^0 dry run.*claimed +b +owner absent.*own +a +running/s);
  const recovered = await dwcp(cluster, 'a', 'group', 'recover', '--host-is-fenced');
  t.diagnostic(recovered);
  assert.match(recovered, /^0 recovered/);
  await until(() => a.claim('claimed', { from: 'b' }), 'the claim', PATIENT);
  await a.startVm('claimed');

  await cluster.restart('b');
  await until(() => !isAlive(pids.get('claimed')), 'b kills the copy that it lost', PATIENT);
  assert.ok(isAlive(pids.get('left')) && isAlive(pids.get('own')));
  assert.match(await dwcp(cluster, 'b', 'status'), /dwcp host rejoin/);
  assert.match(await dwcp(cluster, 'a', 'host', 'rejoin'), /^1 .*need not rejoin/);
  assert.match(await dwcp(cluster, 'b', 'host', 'rejoin'), /^0 b is back/);

  rmSync(cluster.dataDirs[2] ?? '', { recursive: true });
  assert.match(await dwcp(cluster, 'c', 'host', 'rejoin'), /^0 c rejoins/);
  await cluster.restart('c');
  await until(async () => (await a.status()).group.voters.length === 3, 'all vote', PATIENT);
  await settled(cluster);
  assert.ok(isAlive(pids.get('left')));

  await cluster.crash('b');
  for (const vm of ['left', 'off']) process.kill(pids.get(vm) ?? assert.fail(), 'SIGKILL');
  await until(() => a.recovery({ type: 'confirm', vms: [] }), 'a commit without b', PATIENT);
  await until(() => a.claim('off', { from: 'b' }), 'a claim without a start', PATIENT);
  const claimed = await dwcp(cluster, 'a', 'host', 'claim', 'b', '--host-is-fenced');
  assert.match(claimed, /^0 left runs on/);
  assert.match(claimed, /already owns "off", which does not run/);
});

it("a backup is restored into an empty cluster, and the cluster's witness is assigned no VM", async (t) => {
  const old = await startCluster({ settings, nodes: ['a'] });
  t.after(() => old.stop());
  const file = join(old.directory, 'backup.json');
  await clientOf(old, 'a').defineVm('vm1', SPEC);
  assert.match(await dwcp(old, 'a', 'backup', file), /^0 saved 1 VM/);
  await old.crash('a');

  const cluster = await startCluster({ settings, nodes: ['a', 'b'] });
  t.after(() => cluster.stop());
  const a = clientOf(cluster, 'a');
  const text = readFileSync(file, 'utf8');
  await a.defineVm('other', SPEC);
  await assert.rejects(a.recovery({ type: 'restore', text }), /another cluster/);
  await a.defineVm('other', null);
  writeFileSync(`${file}.cut`, text.slice(0, -20));
  assert.match(await dwcp(cluster, 'a', 'restore', `${file}.cut`), /^1 .*truncated/);
  assert.deepEqual(await a.definedVms(), []);
  assert.match(await dwcp(cluster, 'a', 'restore', file), /^0 restored 1 VM/);
  await a.defineVm('vm1', SPEC);
  await assert.rejects(a.startVm('vm1'), /restored from a backup/);
  assert.match(await dwcp(cluster, 'a', 'vm', 'confirm', '--all', '--is-off'), /^0 confirmed 1 VM/);

  assert.match(await dwcp(cluster, 'a', 'group', 'add', 'b', '--witness'), /b +yes, witness/);
  await assert.rejects(a.startVm('vm1', 'b'));
  assert.equal(await a.startVm('vm1'), 'a');
});
