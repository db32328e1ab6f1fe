import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { DwcpNode } from '../../../src/api.ts';
import { memoryGuest } from '../../../src/hypervisors/memory-guest.ts';
import type { EmbedderCase, TestCluster } from '../../conformance/embedder/cluster.ts';
import {
  eachVmCases,
  Follower,
  followAll,
  SPEC,
  untilSettled,
} from '../../conformance/embedder/each-vm.ts';
import { faultsOf, notesOf, probe } from '../../conformance/embedder/probe-actor.ts';
import { until, untilEqual } from '../../util/until.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

const GUEST = memoryGuest({ name: 'vm', memoryBytes: SPEC.memoryBytes });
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
    name: 'a prepare that takes too long refuses the VM, and others wait for one that may',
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
    name: 'a cancelled migration undoes the preparation at once, and ends no stay',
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
    name: 'a destination that restarts during the copy prepares again, and may refuse',
    actors: (host) => [
      {
        ...probe,
        initialState: (context) => {
          const isInherited = (): boolean => context.node.migrations().length > 0;
          const isArriving = isInherited();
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
    name: 'one refusal undoes the work of all registrations, and an ended one is not asked',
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
    name: 'adopting the name of a VM on another host prepares nothing',
    run: async (cluster) => {
      await startVm(cluster);
      const follower = new Follower(cluster.node('host-1'));
      await assert.rejects(cluster.node('host-1').adopt(GUEST), { code: 'ERR_DWCP_NOT_OWNER' });
      assert.deepEqual(follower.notes, []);
    },
  },
  {
    name: 'an exception of run is a fault, and invalid arguments are refused',
    run: async (cluster) => {
      const node = await startVm(cluster);
      const faults = faultsOf(node);
      node.eachVm({ run: ({ epoch }) => Promise.reject(new Error(`in epoch ${epoch}`)) });
      await untilEqual(
        () => faults.map(({ message }) => message),
        [`run of eachVm for "vm" threw: in epoch ${node.owners()[0]?.epoch}`],
        'the fault is reported',
      );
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
    name: 'a former owner refuses the messages of a host that lags, and the new one gets each once',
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
];

runOnSimulatedNodes([...eachVmCases, ...cases]);
