/** The column FAILOVER, and the order of automatic starts, on simulated hosts that can be fenced. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import type { SimulatedCluster } from '../../../sim/index.ts';
import { healthOf } from '../../../src/agent/health.ts';
import type { DwcpNode, VmRules } from '../../../src/index.ts';
import { NO_RULES } from '../../../src/ports/placement.ts';
import { until } from '../../util/until.ts';
import { runToEnd } from './agents.ts';

const VM_BYTES = 2 ** 24;
const SPEC = { kind: 'memory', memoryBytes: VM_BYTES, dirtyBytesPerSec: 0 } as const;
const APART = { ties: [{ type: 'apart', group: 'db', zone: 'host', count: 1 }] } as const;

/** Runs the story on host-0. `room` is the number of VMs that fit on each host. */
function play(
  room: readonly number[],
  story: (node: DwcpNode, cluster: SimulatedCluster) => Promise<void>,
  afterMs = 5_000,
): Promise<void> {
  let cluster: SimulatedCluster;
  return runToEnd((node) => story(node, cluster), {
    hosts: room.length,
    hostOptions: (host) => ({
      placement: { memoryBytes: (room[Number(host.at(-1))] ?? 0) * VM_BYTES + 1 },
    }),
    fencing: { command: ['off', '@HOST@'], afterMs },
    timing: { chaosUs: 1, progressUs: 200_000_000 },
    setUp: (each) => {
      cluster = each;
    },
  });
}

async function run(node: DwcpNode, vm: string, host: string, rules: Partial<VmRules> = {}) {
  await node.vms.define(vm, SPEC);
  await node.placement.setRules(vm, { ...NO_RULES, ...rules });
  await node.vms.start(vm, { host });
}

function soon(check: () => unknown, what: string, withinMs = 10_000): Promise<unknown> {
  return until(check, what, { withinMs, everyMs: 250 });
}

function listed(node: DwcpNode, vms: readonly string[]): string {
  return node.vms
    .survival(vms)
    .map(({ summary }) => summary)
    .join('; ');
}

const hostOf = (node: DwcpNode, vm: string): string | undefined =>
  node.owners().find((each) => each.vm === vm)?.owner;

test('the VMs of a host are judged together and by priority, and the failover does what was listed', () =>
  play([1, 3, 1], async (node, cluster) => {
    const vms = ['a', 'b', 'c'];
    await run(node, 'a', 'host-1', { priority: 'background' });
    await run(node, 'b', 'host-1');
    await run(node, 'c', 'host-1', { priority: 'urgent' });
    const expected = 'by fencing, at risk; by fencing; by fencing';
    await soon(() => listed(node, vms) === expected, 'the last VM has no room');
    assert.match(healthOf(node).warnings.join(), /a would not fail over, because .* room/);
    cluster.kill('host-1');
    await soon(() => node.waitingVms?.().length === 1, 'one VM waits', 60_000);
    assert.deepEqual(
      vms.filter((vm) => hostOf(node, vm) === 'host-1'),
      ['a'],
    );
  }));

test('a rule that would keep a VM off is listed, also for a dead host, and its advice works', () =>
  play([2, 2, 2], async (node, cluster) => {
    await run(node, 'db0', 'host-0', APART);
    await run(node, 'db1', 'host-1', APART);
    await soon(() => listed(node, ['db1']) === 'by fencing', 'host-2 is free');
    await run(node, 'db2', 'host-2', APART);
    await soon(() => listed(node, ['db1']) === 'by fencing, at risk', 'no host is free', 600);
    cluster.kill('host-1');
    const problems = (): string => healthOf(node).problems.join();
    await soon(() => /will not fail over .* apart db/.test(problems()), 'no promise', 30_000);
    await soon(() => /db1 should run: .*vm set db1 --clear/.test(problems()), 'advice', 30_000);
    await assert.rejects(node.vms.start('db1'), /vm set db1 --clear/);
    await node.placement.setRules('db1', null);
    await soon(() => hostOf(node, 'db1') !== 'host-1', 'it fails over');
  }));

test('a VM that is restarted leaves the last room to an urgent VM that waits for its failover', () =>
  play(
    [0, 1, 1, 0, 0],
    async (node, cluster) => {
      await run(node, 'router', 'host-1', { priority: 'urgent' });
      await run(node, 'build', 'host-2', { priority: 'background' });
      cluster.kill('host-1');
      await soon(() => node.groupMembers()[1]?.health === 'dead', 'host-1 is dead', 30_000);
      cluster.kill('host-2');
      await cluster.restart('host-2');
      const waits = (): string => JSON.stringify(node.waitingVms?.());
      await soon(() => /keeps its room for .*router/.test(waits()), 'build waits', 40_000);
      await soon(() => hostOf(node, 'router') === 'host-2', 'router fails over', 90_000);
    },
    70_000,
  ));

test('an unchanged cluster writes nothing to its log to stay current', () =>
  play([2, 2, 2], async (node) => {
    await run(node, 'web', 'host-1');
    await soon(() => listed(node, ['web']) === 'by fencing', 'it is checked');
    await delay(10_000);
    const before = node.group().commitIndex;
    await delay(100_000);
    assert.equal(node.group().commitIndex, before);
  }));

test('a VM that was claimed is a problem with its reason, until it is started or stopped', () =>
  play(
    [0, 1, 0],
    async (node, cluster) => {
      await run(node, 'shop', 'host-1');
      cluster.kill('host-1');
      await node.claim('shop', 'ada', { from: 'host-1' });
      const problems = (): string => healthOf(node).problems.join();
      assert.match(problems(), /shop should run: it was claimed from host-1/);
      await assert.rejects(node.vms.start('shop'), { code: 'ERR_DWCP_PLACEMENT' });
      await cluster.restart('host-1');
      await soon(() => /^shop should run: .* room/.test(problems()), 'it is still named', 30_000);
      await node.vms.stop('shop');
      await soon(() => problems() === '', 'the problem is gone');
    },
    600_000,
  ));
