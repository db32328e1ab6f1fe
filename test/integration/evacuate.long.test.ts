/** Evacuates one of three real agents from the command line. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { NO_RULES, type Plan } from '../../src/ports/placement.ts';
import { ready, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const MIB = 2 ** 20;
const GUESTS = ['vm1', 'vm2', 'vm3', 'vm4', 'vm5'];
const bin = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const run = promisify(execFile);

let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster({ settings: { migrations: { maxBandwidth: '30MiB/s' } } });
  for (const name of GUESTS) {
    const guest = { memoryBytes: 32 * MIB, dirtyBytesPerSec: MIB };
    await clientOf('b').startGuest('memory', name, guest);
  }
});

after(() => cluster.stop());

function clientOf(node: string) {
  const client = cluster.clients.get(node);
  assert.ok(client);
  return client;
}

/** Runs dwcp against the agent of `node`, and parses one JSON document per line. */
async function dwcp(node: string, ...args: readonly string[]): Promise<readonly Plan[]> {
  const config = join(cluster.directory, `${node}.yaml`);
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const all = [bin, ...args, '--json', '--config', config];
  const { stdout } = await run(process.execPath, all, { env });
  const documents = stdout.trim().split('\n');
  return documents.map((line) => (JSON.parse(line) as { plan: Plan }).plan);
}

async function guestsOf(node: string): Promise<readonly string[]> {
  return (await clientOf(node).guests()).map(({ name }) => name).sort();
}

/** A follower applies a move's entries some time after the move has ended. */
async function caughtUp(node: string): Promise<void> {
  await until(async () => {
    for (const { vm, owner } of (await clientOf(node).status()).owners) {
      if (!(await guestsOf(owner)).includes(vm)) return false;
    }
    return true;
  });
}

test('a dry run of an evacuation shows the plan and migrates no VM', async () => {
  const [plan] = await dwcp('a', 'evacuate', 'b', '--dry-run');
  assert.equal(plan?.state, 'proposed');
  assert.deepEqual(plan.moves.map(({ vm }) => vm).sort(), GUESTS);
  assert.deepEqual(plan.stays, []);
  assert.deepEqual(await guestsOf('b'), GUESTS);
});

test("a host is evacuated through another host's agent, and the migrations match the plan shown first", async () => {
  const plans = await dwcp('a', 'evacuate', 'b');
  const [shown, last] = [plans[0], plans.at(-1)];
  assert.ok(shown && last);
  assert.equal(last.state, 'ended');
  assert.equal(last.operator, 'a');
  const way = ({ moves: migrations }: Plan) =>
    migrations.map(({ vm, from, to }) => `${vm} ${from} ${to}`);
  assert.deepEqual(way(last), way(shown));
  assert.ok(last.moves.every(({ state }) => state === 'moved'));
  for (const { moves: migrations } of plans) {
    const onTheirWay = migrations.filter(({ state }) => state === 'moving').map(({ to }) => to);
    assert.equal(new Set(onTheirWay).size, onTheirWay.length, 'one move a link');
  }
  assert.deepEqual(await guestsOf('b'), []);
  const arrived = [...(await guestsOf('a')), ...(await guestsOf('c'))].sort();
  assert.deepEqual(arrived, GUESTS);
  await caughtUp('c');
  const owners = new Map((await clientOf('c').status()).owners.map((vm) => [vm.vm, vm.owner]));
  for (const { vm, to } of last.moves) assert.equal(owners.get(vm), to);
});

test('planned and manual migrations appear in one list, each with who requested it', async () => {
  const [vm = ''] = await guestsOf('a');
  await clientOf('a').migrate(vm, { to: 'c' }, () => {});
  const { moves: migrations } = await clientOf('c').moves();
  const askers = migrations.map(
    ({ operator, planId }) => `${operator} ${planId ? 'plan' : 'hand'}`,
  );
  assert.deepEqual([...new Set(askers)].sort(), ['a plan', 'operator hand']);
});

test('an evacuation that would miss its deadline is refused before any VM migrates', async () => {
  const before = (await clientOf('a').plans()).length;
  const refused = dwcp('a', 'evacuate', 'c', '--by', '0.1s');
  await assert.rejects(refused, /may miss the deadline \(.+\); nothing was migrated/);
  assert.equal((await clientOf('a').plans()).length, before);
});

test('a stopped evacuation starts no more migrations, and lists the VMs that remain on the host', async () => {
  const [host = ''] = (await guestsOf('a')).length > 0 ? ['a'] : ['c'];
  const client = clientOf('b');
  const proposed = await client.proposePlan({ type: 'evacuate', subject: host });
  await client.runPlan(proposed.id);
  await client.stopPlan(proposed.id);
  const plan = await until(
    async () =>
      (await client.plans()).find(({ id, state }) => id === proposed.id && state === 'ended'),
    'the plan ends',
  );
  const stopped = plan.moves.filter(({ state }) => state === 'stopped').map(({ vm }) => vm);
  assert.equal(stopped.length, plan.moves.filter(({ state }) => state !== 'moved').length);
  assert.deepEqual(await guestsOf(host), stopped.sort());
});

test('an evacuation finishes after the agent that runs it is killed mid-migration and restarted', async () => {
  await caughtUp('b');
  const owners = (await clientOf('b').status()).owners;
  const host = ['a', 'c'].find((node) => owners.some(({ owner }) => owner === node)) ?? 'a';
  const planner = host === 'a' ? 'c' : 'a';
  const { id, moves: migrations } = await clientOf(planner).proposePlan({
    type: 'evacuate',
    subject: host,
  });
  await clientOf(planner).runPlan(id);
  const planNow = async () => (await clientOf(planner).plans()).find((plan) => plan.id === id);
  // A move lasts about a second, so a stalled poll may find it over.
  const begun = ['moving', 'moved'];
  await until(
    async () => (await planNow())?.moves.some(({ state }) => begun.includes(state)) === true,
  );
  await cluster.crash(planner);
  await cluster.restart(planner);
  await until(async () => (await planNow().catch(() => undefined))?.state === 'ended');
  // The plan may finish before the planner has all its links back, and before a source has
  // destroyed its frozen copy.
  await ready(cluster);
  await until(async () =>
    (await clientOf(host).guests()).every(({ migrationId }) => migrationId === null),
  );
  const plan = await planNow();
  const migratedVms =
    plan?.moves.filter(({ state }) => state === 'moved').map(({ vm }) => vm) ?? [];
  assert.equal(plan?.moves.length, migrations.length);
  // A VM that was migrating to the killed host may have stayed on its source. Each VM must run on
  // exactly one host.
  const running = await Promise.all(['a', 'b', 'c'].map(guestsOf));
  assert.deepEqual(running.flat().sort(), GUESTS);
  assert.deepEqual(
    (await guestsOf(host)).filter((vm) => migratedVms.includes(vm)),
    [],
  );
});

test('with --hold, an evacuation leaves all VMs on their host until the cutover', async () => {
  await caughtUp('b');
  const host = (await clientOf('b').status()).owners[0]?.owner ?? '';
  const before = await guestsOf(host);
  const held = (await dwcp('b', 'evacuate', host, '--hold')).at(-1);
  assert.equal(held?.isHolding, true);
  assert.deepEqual(held.moves.map(({ vm, hold }) => hold && vm).sort(), before);
  assert.deepEqual(await guestsOf(host), before);
  assert.equal((await dwcp('b', 'cutover', held.id)).at(-1)?.state, 'ended');
  await until(async () => (await guestsOf(host)).length === 0, 'the host is empty');
});

test('placement rules set through one agent apply to the plans of the other agents', async () => {
  const rules = { ...NO_RULES, isPinned: true, requires: { site: ['here'] } };
  await caughtUp('a');
  const [owner] = (await clientOf('a').status()).owners;
  assert.ok(owner);
  await clientOf('a').setRules(owner.vm, rules);
  await until(async () => (await clientOf('c').rules()).size > 0, 'c knows the rules');
  const { stays } = await clientOf('c').proposePlan({ type: 'evacuate', subject: owner.owner });
  assert.deepEqual(
    stays.map(({ vm, conflict }) => [vm, ...conflict]),
    [[owner.vm, 'pinned']],
  );
  const verdicts = await clientOf('b').explain(owner.vm);
  const there = verdicts.find(({ isThere }) => isThere);
  assert.equal(there?.host, owner.owner);
});

test('evacuating an unknown host is refused with ERR_DWCP_PEER_UNKNOWN', async () => {
  const refused = clientOf('a').proposePlan({ type: 'evacuate', subject: 'nowhere' });
  await assert.rejects(refused, { code: 'ERR_DWCP_PEER_UNKNOWN' });
});
