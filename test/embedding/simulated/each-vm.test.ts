import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { startupGates } from '../../../src/actors/embedder/startup-gate.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import { memoryGuest } from '../../../src/hypervisors/memory/handle.ts';
import type { EmbedderCase, Host, TestCluster } from '../../conformance/embedder/cluster.ts';
import {
  eachVmCases,
  Follower,
  followAll,
  SPEC,
  untilSettled,
} from '../../conformance/embedder/each-vm.ts';
import { faultsOf, notesOf, probe } from '../../conformance/embedder/probe-actor.ts';
import { until, untilEqual } from '../../util/until.ts';
import { planOf, violationOf } from './agents.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

const GUEST = memoryGuest({ name: 'vm', memoryBytes: SPEC.memoryBytes });
const prepared = new WeakMap<DwcpNode, number>();
const never = (): Promise<never> => new Promise(() => {});

async function startVm(cluster: TestCluster): Promise<DwcpNode> {
  const node = cluster.node('host-0');
  await node.adopt(GUEST);
  await untilSettled(cluster, 'vm', 'host-0');
  return node;
}

/** These wait for too long to run on real nodes, or need an exact moment. */
const cases: readonly EmbedderCase[] = [
  {
    name: 'a prepare handler that times out refuses the VM, and a longer prepareTimeoutMs is honoured',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const hanging = new Follower(cluster.node('host-1'));
      hanging.decide = never;
      await assert.rejects(node.migrate('vm', { to: 'host-1' }).done, /within 20000 ms/);
      await hanging.saw('prepare vm from host-0', 'undo vm: INCOMPATIBLE');

      new Follower(cluster.node('host-2'), 100_000).decide = () => sleep(70_000);
      await node.migrate('vm', { to: 'host-2' }).done;
      await node.vms.define('other', SPEC);
      await node.vms.start('other', { host: 'host-2' });
    },
  },
  {
    name: 'cancelling a migration aborts prepare on the destination at once, and does not abort run on the source',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const [a, b] = followAll(cluster);
      b.decide = never;
      const early = node.migrate('vm', { to: 'host-1' });
      await b.saw('prepare vm from host-0');
      const startMs = performance.now();
      early.cancel();
      await assert.rejects(early.done, { code: 'ERR_DWCP_CANCELLED' });
      await b.saw('undo vm: CANCELLED');
      assert.ok(performance.now() - startMs < 2_000);

      b.decide = () => {};
      const held = node.migrate('vm', { to: 'host-1', hold: true });
      await held.held;
      await b.saw('prepare vm from host-0');
      held.cancel();
      await assert.rejects(held.done, { code: 'ERR_DWCP_CANCELLED' });
      await b.saw('undo vm: CANCELLED');
      await a.saw('run vm');
    },
  },
  {
    name: 'a destination that restarts during a migration calls prepare again, and may refuse the VM',
    actors: (host) => [
      {
        ...probe,
        initialState: (context) => {
          const isArriving = context.node.migrations().length > 0;
          const prepare = (): void => assert.ok(!isArriving, `${host} has restarted`);
          context.node.eachVm({ prepare });
          return probe.initialState(context);
        },
      },
    ],
    run: async (cluster) => {
      const node = await startVm(cluster);
      const held = node.migrate('vm', { to: 'host-1', hold: true });
      await held.held;
      await cluster.stop('host-1');
      await cluster.start('host-1');
      await assert.rejects(held.done, /host-1 has restarted/);
      await untilSettled(cluster, 'vm', 'host-0');
    },
  },
  {
    name: 'a refusal by one eachVm registration undoes the others, and an ended registration is not called',
    run: async (cluster) => {
      const node = cluster.node('host-0');
      const [one, other] = [new Follower(node), new Follower(node)];
      other.refuse('no');
      await assert.rejects(node.adopt(GUEST), { code: 'ERR_DWCP_INCOMPATIBLE' });
      await one.saw('prepare vm from null', 'undo vm: INCOMPATIBLE');

      other.decide = () => {
        other.end();
        return never();
      };
      await assert.rejects(node.adopt(GUEST), /eachVm ended/);
      await one.saw('prepare vm from null', 'undo vm: INCOMPATIBLE');

      await node.adopt(GUEST);
      await one.saw('prepare vm from null', 'run vm');
      one.end();
      await one.saw('end vm: CLOSED');
      await node.vms.stop('vm', { force: true });
      await one.saw('undo vm: GUEST_UNKNOWN');
    },
  },
  {
    name: 'an incoming VM waits until the startup code of the destination has registered its handlers',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const admitVms = startupGates.get(cluster.node('host-1'))?.hold();
      const { done } = node.migrate('vm', { to: 'host-1' });
      await sleep(5_000);
      const late = new Follower(cluster.node('host-1'));
      admitVms?.();
      await done;
      await late.saw('prepare vm from host-0', 'run vm');
    },
  },
  ...[false, true].map(
    (passesSignal): EmbedderCase => ({
      name: `after repeated actor restarts, prepare is called once per VM, ${passesSignal ? 'with' : 'without'} the signal option`,
      actors: () => [
        {
          ...probe,
          initialState: (context) => {
            const { node, signal } = context;
            node.eachVm({
              signal: passesSignal ? signal : undefined,
              prepare: () => prepared.set(node, (prepared.get(node) ?? 0) + 1),
            });
            return probe.initialState(context);
          },
        },
      ],
      run: async (cluster) => {
        const node = cluster.node('host-0');
        // Each crash doubles the pause before the restart.
        for (let crash = 0; crash < 7; crash += 1)
          await assert.rejects(node.actor(probe).ask({ verb: 'throw' }));
        await node.adopt(GUEST);
        assert.equal(prepared.get(node), 1);
      },
    }),
  ),
  {
    name: 'a claim resumes a frozen VM only after prepare has succeeded again',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const { leader } = node.group();
      const to = leader === 'host-1' ? 'host-2' : 'host-1';
      const follower = new Follower(node);
      await follower.saw('run vm');
      // The destination goes away between the commit and its own knowledge of it.
      const leading = cluster.node(leader as Host);
      leading.events$.subscribe((event) => {
        if (event.type === 'owner' && event.owner?.owner === to) void cluster.stop(to);
      });
      node.migrate('vm', { to }).done.catch(() => {});
      await follower.saw('end vm: GUEST_UNKNOWN');

      follower.refuse('no uplink');
      await assert.rejects(node.claim('vm', 'ann'), /no uplink/);
      await follower.saw('prepare vm from null', 'undo vm: INCOMPATIBLE');
      follower.decide = () => assert.equal(node.owners()[0]?.owner, to);
      assert.equal((await node.claim('vm', 'ann')).resumed, true);
      await follower.saw('prepare vm from null', 'run vm');
    },
  },
  {
    name: 'adopting a VM that another host owns does not call prepare',
    run: async (cluster) => {
      await startVm(cluster);
      const follower = new Follower(cluster.node('host-1'));
      await assert.rejects(cluster.node('host-1').adopt(GUEST), { code: 'ERR_DWCP_NOT_OWNER' });
      assert.deepEqual(follower.notes, []);
    },
  },
  {
    name: 'an exception in run or in an abort listener is reported as a fault, and invalid arguments are refused',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const faults = faultsOf(node);
      node.eachVm({ run: ({ epoch }) => Promise.reject(new Error(`in epoch ${epoch}`)) });
      await untilEqual(
        () => faults.map(({ message }) => message),
        [`run of eachVm for "vm" threw: in epoch ${node.owners()[0]?.epoch}`],
        'the fault is reported',
      );
      node.eachVm({
        run: ({ signal }) => signal.addEventListener('abort', () => assert.fail('late')),
      });
      await node.vms.stop('vm', { force: true });
      await until(() => faults.some(({ message }) => /abort listener .* late/.test(message)));
      const usage = { code: 'ERR_DWCP_USAGE' };
      for (const bad of [
        null,
        { prepar: never },
        { run: 1 },
        { prepareTimeoutMs: 0 },
        { signal: 1 },
      ])
        assert.throws(() => node.eachVm(bad as never), usage);
      for (const bad of [{}, { owner: 'vm' }, { ownerOf: '' }, { ownerOf: 'a', holderOf: 'b' }])
        assert.throws(() => node.actor(probe, bad as never), usage);
    },
  },
  {
    name: 'a message to the unreachable owner of a VM waits, and goes to the new owner after a migration',
    actors: () => [probe],
    run: async (cluster) => {
      const node = await startVm(cluster);
      const sender = cluster.node('host-2');
      const owner = sender.actor(probe, { ownerOf: 'vm' });
      cluster.isolate('host-2');
      await until(() => sender.peers().every(({ connected }) => !connected));
      await assert.rejects(owner.ask({ verb: 'echo' }, { timeoutMs: 500 }), {
        code: 'ERR_DWCP_TIMEOUT',
        message: /the owner of "vm" .* host-0 is unreachable/,
      });
      await node.migrate('vm', { to: 'host-1' }).done;
      for (const text of ['1', '2']) owner.tell({ verb: 'note', text });
      cluster.heal();
      await untilEqual(() => notesOf(node, 'host-1'), ['1', '2'], 'the new owner has both');
      assert.deepEqual(await notesOf(node), []);
    },
  },
  {
    name: "messages to the owner of a VM whose start the sender's log lacks wait, and arrive in order",
    actors: () => [probe],
    run: async (cluster) => {
      const [node, sender] = [cluster.node('host-0'), cluster.node('host-2')];
      const faults = faultsOf(sender);
      const owner = sender.actor(probe, { ownerOf: 'vm' });
      const unknown = { code: 'ERR_DWCP_GUEST_UNKNOWN' };
      await assert.rejects(owner.ask({ verb: 'echo' }, { timeoutMs: 500 }), unknown);

      cluster.isolate('host-2');
      await until(() => sender.peers().every(({ connected }) => !connected));
      await node.adopt(GUEST);
      owner.tell({ verb: 'note', text: '1' });
      // It outlasts several barriers that fail.
      await assert.rejects(owner.ask({ verb: 'echo' }, { timeoutMs: 10_000 }), {
        code: 'ERR_DWCP_TIMEOUT',
        message: /has not caught up with the cluster's log/,
      });
      owner.tell({ verb: 'note', text: '2' });
      const echo = owner.ask({ verb: 'echo' });
      const stray = sender.actor(probe, { ownerOf: 'other' }).ask({ verb: 'echo' });
      cluster.heal();
      const [{ host }] = await Promise.all([echo, assert.rejects(stray, unknown)]);
      assert.deepEqual([host, await notesOf(node), faults], ['host-0', ['1', '2'], []]);
    },
  },
  {
    name: "messages in a former owner's mailbox go to the new owner, once each",
    actors: (host) => [
      {
        ...probe,
        initialState: async (context) => {
          if (host === 'host-0') await sleep(20_000);
          return probe.initialState(context);
        },
      },
    ],
    run: async (cluster) => {
      const node = await startVm(cluster);
      const owner = cluster.node('host-2').actor(probe, { ownerOf: 'vm' });
      for (const text of ['1', '2']) owner.tell({ verb: 'note', text });
      const echo = owner.ask({ verb: 'echo' });
      await node.migrate('vm', { to: 'host-1' }).done;
      assert.equal((await echo).host, 'host-1');
      assert.deepEqual([await notesOf(node), await notesOf(node, 'host-1')], [[], ['1', '2']]);
    },
  },
  {
    name: 'a tell that a former owner rejects after its deadline is reported as a fault on the sender',
    actors: () => [
      {
        ...probe,
        initialState: (context) => sleep(45_000).then(() => probe.initialState(context)),
      },
    ],
    run: async (cluster) => {
      const node = await startVm(cluster);
      const sender = cluster.node('host-2');
      const faults = faultsOf(sender);
      sender.actor(probe, { ownerOf: 'vm' }).tell({ verb: 'note', text: 'late' });
      await node.migrate('vm', { to: 'host-1' }).done;
      await sleep(50_000);
      assert.deepEqual(
        faults.map(({ code }) => code),
        ['ERR_DWCP_TIMEOUT'],
      );
      assert.match(faults[0]?.message ?? '', /host-0 does not have the role/);
    },
  },
];

runOnSimulatedNodes([...eachVmCases, ...cases]);

test('failover skips a host whose prepare handler refuses the VM, and the refusal does not fail the simulation', async () => {
  const asked: string[] = [];
  const runs: string[] = [];
  const violation = await violationOf(
    async (node) => {
      node.eachVm({
        prepare: () => assert.notEqual(asked.push(node.id), 2, 'the first failover target refuses'),
        run: () => void runs.push(node.id),
      });
      if (node.id !== 'host-2') return;
      await node.vms.define('vm', SPEC);
      await node.vms.start('vm', { host: node.id });
    },
    {
      hosts: 3,
      plan: planOf({ kind: 'host-loss', host: 2, atUs: 900_000, forUs: 1_000 }),
      fencing: { afterMs: 2_000 },
      survivesHostLoss: true,
      timing: { chaosUs: 1_000_000 },
      settled: () => runs.length === 2,
    },
  );
  assert.equal(violation, null);
  assert.deepEqual(asked.toSorted(), ['host-0', 'host-1', 'host-2']);
  assert.deepEqual(runs, [asked[0], asked[2]]);
});
