/** The service on three simulated hosts: npx dwcp sim run scenario.js --seeds 1..200 */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { DwcpError, type DwcpNode } from 'dwcp';
import type { ClusterScenario, SimulatedCluster } from 'dwcp/sim';
import { retry } from 'rxjs';
import { anyOf, Client } from './client.js';
import { readJournal } from './meter.js';
import { secondsOf, tenantOf, type Usage, usage, type Vm } from './records.js';
import { type Settings, serve } from './service.js';

const QUOTA = 3;
/** They take about the five seconds in which faults begin. */
const MIGRATIONS = 40;
const TENANTS = ['red', 'blue'];
const ACTIONS = ['create', 'create', 'stop', 'start', 'delete', 'delete'];
const HOSTS = ['host-0', 'host-1', 'host-2'];
const SETTINGS: Settings = {
  listen: { host: '0.0.0.0', port: 80 },
  directory: '/var/lib/vm-service',
  specOf: (memoryMib) => ({ kind: 'memory', memoryBytes: memoryMib << 20, dirtyBytesPerSec: 0 }),
};
const client = new Client(HOSTS.map((host) => `http://${host}`));

/** What the test has seen from outside. */
export class Observed {
  /** The VMs that a user was given, and has not deleted. */
  readonly kept: Set<string> = new Set();
  /** The VMs according to the feeds. */
  readonly fed: Map<string, Vm> = new Map();
  /** The VMs that a feed has reported as gone. */
  readonly deleted: Set<string> = new Set();
  /** The VMs that a user has ever asked to start again. */
  readonly restarted: Set<string> = new Set();
  /** By host, its journal at the end of the faults. */
  readonly due: Map<string, Usage> = new Map();
  areFaultsOver = false;
  /** By host, the VMs that have run there since its meter last wrote. */
  readonly ran: Map<string, Set<string>> = new Map(HOSTS.map((host) => [host, new Set()]));
}

function running(node: DwcpNode): string[] {
  return node.guests().flatMap(({ name, state }) => (state === 'running' ? name : []));
}

function ofTenant(tenant: string, names: Iterable<string>): string[] {
  return [...new Set(names)].filter((name) => tenantOf(name) === tenant);
}

/** Creates, stops, starts and deletes VMs, and slows down so that long faults stay cheap. */
async function use(user: string, observed: Observed, signal: AbortSignal): Promise<void> {
  const { kept, restarted } = observed;
  for (let step = 0; !signal.aborted; step += 1) {
    const action = kept.size === 0 ? 'create' : anyOf(ACTIONS);
    if (action === 'create') {
      const order = { key: `${user}-${step}`, memoryMib: 16 };
      const answer = await client.call<{ vm: string }>('POST', `/${anyOf(TENANTS)}/vms`, order);
      if (answer) assert(!kept.has(answer.vm), `two users were given ${answer.vm}`);
      if (answer) kept.add(answer.vm);
    } else {
      const vm = anyOf([...kept]);
      const path = `/${tenantOf(vm)}/vms/${vm}`;
      if (action === 'delete') kept.delete(vm);
      if (action === 'start') restarted.add(vm);
      await (action === 'delete'
        ? client.call('DELETE', path)
        : client.call('POST', `${path}/${action}`));
    }
    await sleep(Math.random() * Math.min(200 * (step + 1), 5000));
  }
}

function expectFailure(error: Error): void {
  assert(error instanceof DwcpError, error);
}

/** Migrates VMs at random. The controller does so too seldom for a fault to hit a switchover. */
async function administer(cluster: SimulatedCluster): Promise<void> {
  for (let step = 0; step < MIGRATIONS && !cluster.signal.aborted; step += 1) {
    const places = cluster.nodes().flatMap((node) => running(node).map((vm) => ({ node, vm })));
    if (places.length > 0) {
      const { node, vm } = anyOf(places);
      const to = anyOf(HOSTS.filter((host) => host !== node.id));
      node.migrate(vm, { to }).done.catch(expectFailure);
    }
    await sleep(Math.random() * 250);
  }
}

/**
 * A VM of a dead host does not fail over while a migration's source has a frozen copy of it, which
 * may be the last. An administrator powers the host off, and claims the VM.
 */
async function claimFrozenVms(cluster: SimulatedCluster): Promise<void> {
  for (; ; await sleep(1000)) {
    const nodes = cluster.nodes();
    const [next] = nodes.flatMap((node) =>
      node.owners().flatMap(({ vm, owner }) => {
        const isFrozen = node
          .guests()
          .some(({ name, state }) => name === vm && state === 'outcomeUnknown');
        return isFrozen && !nodes.some(({ id }) => id === owner) ? { node, vm, owner } : [];
      }),
    );
    if (!next) return;
    const { node, vm, owner } = next;
    if (node.groupMembers().find(({ host }) => host === owner)?.health !== 'dead') continue;
    cluster.kill(owner);
    await node.claim(vm, 'admin', { from: owner }).catch(expectFailure);
    await cluster.restart(owner);
  }
}

/** A state that does not follow from the one before shows that the feed has skipped an event. */
const NEXT_STATES = {
  running: ['running', 'stopping', 'deleting'],
  stopping: ['stopped', 'deleting'],
  stopped: ['running', 'deleted'],
  deleting: ['deleting', 'deleted'],
};

async function follow(tenant: string, { fed, deleted }: Observed): Promise<void> {
  for await (const event of client.events(tenant)) {
    if (event === 'reset') {
      for (const name of ofTenant(tenant, fed.keys())) fed.delete(name);
      continue;
    }
    const { name, vm } = event;
    const [from, to] = [fed.get(name)?.state, vm?.state ?? 'deleted'];
    assert(!from || NEXT_STATES[from].includes(to), `the feed has ${name} ${from}, and then ${to}`);
    if (vm) fed.set(name, vm);
    else if (fed.delete(name)) deleted.add(name);
  }
}

/** Runs on the meter's host, where it can read the journal. */
async function auditMeter(node: DwcpNode, observed: Observed, signal: AbortSignal): Promise<void> {
  const bills = usage(node).watch({ prefix: node.id }).pipe(retry());
  bills.subscribe(({ value }) => {
    const journal = readJournal(SETTINGS.directory);
    for (const [tenant, seconds] of Object.entries(value ?? {}))
      assert(
        seconds <= secondsOf(journal, tenant),
        `${tenant} is billed more than the journal has`,
      );
  });
  const ran = observed.ran.get(node.id) as Set<string>;
  let before = readJournal(SETTINGS.directory);
  for (let seconds = 0; ; seconds += 0.5) {
    const now = readJournal(SETTINGS.directory);
    for (const tenant of TENANTS) {
      const charged = secondsOf(now, tenant) - secondsOf(before, tenant);
      const most = ofTenant(tenant, ran).length * Math.ceil(seconds);
      assert(charged <= most, `${tenant} is charged for a VM that did not run on ${node.id}`);
    }
    if (!isDeepStrictEqual(now, before)) {
      [before, seconds] = [now, 0];
      ran.clear();
    }
    if (!observed.areFaultsOver) observed.due.set(node.id, now);
    await sleep(500, null, { signal });
  }
}

export const scenario: ClusterScenario<Observed> = {
  hosts: HOSTS.length,
  fencing: { afterMs: 15_000 },
  survivesHostLoss: true,
  setUp: () => new Observed(),
  agent: (node, { fakes, signal }) =>
    Promise.all([serve(node, SETTINGS, signal), auditMeter(node, fakes, signal)]),
  async operator(cluster, observed) {
    for (const tenant of TENANTS) {
      await client.call('PUT', `/${tenant}`, { quota: QUOTA });
      void follow(tenant, observed);
    }
    const users = ['ann', 'bob', 'cy'].map((user) => use(user, observed, cluster.signal));
    await Promise.all([...users, administer(cluster)]);
    observed.areFaultsOver = true;
    await claimFrozenVms(cluster);
  },
  invariant(nodes, { ran, fed, deleted, restarted }) {
    const all = nodes.flatMap((node) => {
      const names = running(node);
      for (const name of names) ran.get(node.id)?.add(name);
      return names;
    });
    for (const name of all) {
      assert(!deleted.has(name), `${name} is deleted, and runs`);
      const isStopped = fed.get(name)?.state === 'stopped' && !restarted.has(name);
      assert(!isStopped, `${name} is stopped, and runs`);
    }
    for (const tenant of TENANTS)
      assert(ofTenant(tenant, all).length <= QUOTA, `${tenant} runs more VMs than its quota`);
  },
  async settled(nodes, { kept, fed, due }) {
    const listed = new Map<string, Vm>();
    for (const tenant of TENANTS) {
      const account = await client.call<{ vms: Record<string, Vm> }>('GET', `/${tenant}`);
      for (const [name, vm] of Object.entries(account?.vms ?? {})) listed.set(name, vm);
    }
    assert.deepEqual(new Set(listed.keys()), kept, 'the users have other VMs than they ordered');
    assert.deepEqual(fed, listed, 'the feed differs from the list');
    const wanted = [...listed].filter(([, { state }]) => state !== 'stopped');
    assert.deepEqual(
      new Set(nodes.flatMap((node) => running(node).map((name) => `${name} on ${node.id}`))),
      new Set(wanted.map(([name, { host }]) => `${name} on ${host}`)),
      'other VMs run than the list says',
    );
    const defined = await anyOf(nodes).vms.list();
    assert.equal(defined.length, wanted.length, 'a VM that is off is still defined');
    for (const node of nodes) {
      const bills = (await usage(node).get(node.id))?.value ?? {};
      for (const [tenant, seconds] of Object.entries(due.get(node.id) ?? {}))
        assert(
          secondsOf(bills, tenant) >= seconds,
          `${tenant} is billed less than the journal has`,
        );
    }
    return true;
  },
};
