import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withCpuNeedsAndBlocker } from '../../../src/actors/placement/own-facts.ts';
import { decodePlacement, encodePlacement } from '../../../src/actors/placement/wire.ts';
import type { PlanGoal } from '../../../src/ports/placement.ts';
import type { HostFacts } from '../../../src/protocols/placement/cluster.ts';
import { cluster, host, planned, vm, ways } from './scene.ts';

const EMPTY_A: PlanGoal = { type: 'evacuate', subject: 'a' };
const KIND = 'kvm host';
const PASSED_THROUGH = vm('v', 1, {
  machine: { processor: 'old' },
  cpu: { kind: KIND, features: ['avx2', 'sse2'] },
});

function hostWith(name: string, processor: string, features: readonly string[] | null): HostFacts {
  const cpuFeatures = features === null ? {} : { [KIND]: features };
  return host(name, 8, { machine: { processor: [processor] }, cpuFeatures });
}

const SOURCE = { ...hostWith('a', 'old', ['avx2', 'sse2']), vms: [PASSED_THROUGH] };

test('CPU features decide where a VM may go, and the CPU model name is used only if they are unknown', () => {
  const outcome = (other: HostFacts): string | undefined => {
    const plan = planned(cluster([SOURCE, other]), EMPTY_A);
    return ways(plan)[0] ?? plan.stays[0]?.refusals[0]?.reason;
  };
  assert.equal(outcome(hostWith('b', 'new', ['amx', 'avx2', 'sse2'])), 'v a>b');
  assert.equal(outcome(hostWith('b', 'old', ['sse2'])), 'that host lacks the CPU features avx2');
  assert.equal(outcome(hostWith('b', 'old', [])), 'that host lacks the accelerator kvm');
  assert.equal(outcome(hostWith('b', 'old', null)), 'v a>b');
  assert.equal(outcome(hostWith('b', 'new', null)), 'that host lacks the processor old');
});

test('rebalancing migrates only the VMs whose CPU features the less loaded host supports', () => {
  const modest = { ...PASSED_THROUGH, name: 'w', cpu: { kind: KIND, features: ['sse2'] } };
  const vms = [PASSED_THROUGH, { ...PASSED_THROUGH, name: 'u' }, modest];
  const full = { ...SOURCE, memoryBytes: 3 * PASSED_THROUGH.memoryBytes, vms };
  const plan = planned(cluster([full, hostWith('b', 'old', ['sse2'])]), {
    type: 'rebalance',
    subject: '',
  });
  assert.deepEqual(ways(plan), ['w a>b']);
});

test("a CPU feature that the VM's current host does not list excludes no host", () => {
  const needs = { cpu: { kind: 'kvm', features: ['sse2', 'topoext'] }, blocker: null };
  assert.deepEqual(
    withCpuNeedsAndBlocker(vm('v', 1), needs, { kvm: ['avx2', 'sse2'] }).cpu?.features,
    ['sse2'],
  );
  assert.equal(withCpuNeedsAndBlocker(vm('v', 1), needs, {}).cpu, undefined);
});

test('the CPU features of hosts and VMs survive encoding and decoding', () => {
  const listed = Array.from({ length: 20 }, (_, at) => `f${at}`);
  const cpu = { kind: KIND, features: ['f0', 'f7', 'f8', 'f19'] };
  const facts = { ...hostWith('a', 'old', listed), vms: [vm('v', 1, { cpu }), vm('w', 1)] };
  const message = decodePlacement(encodePlacement({ type: 'hostReply', queryId: 1, facts }));
  assert.ok(message?.type === 'hostReply');
  assert.deepEqual([message.facts.cpuFeatures, message.facts.vms], [facts.cpuFeatures, facts.vms]);
});
