/** `eachVm` while an actor, a node or a VM is still starting. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { DwcpNode } from '../../../src/api/node.ts';
import { memoryGuest } from '../../../src/hypervisors/memory/handle.ts';
import { type EmbedderCase, HOSTS } from '../../conformance/embedder/cluster.ts';
import { Follower, followAll, SPEC } from '../../conformance/embedder/each-vm.ts';
import { probe } from '../../conformance/embedder/probe-actor.ts';
import { until } from '../../util/until.ts';
import { runOnSimulatedNodes, SimulatedCluster } from './run-cases.ts';

const GUEST = memoryGuest({ name: 'vm', memoryBytes: SPEC.memoryBytes });
const prepared = new WeakSet<DwcpNode>();
const broken = new WeakSet<DwcpNode>();
const adoptsAtStart = { isOn: false, seen: [] as string[] };
const CLOSINGS = {
  drained: (node: DwcpNode) => node.maintenance.drain(node.id),
  'shutting down': (node: DwcpNode) => node.maintenance.prepareShutdown(),
};

runOnSimulatedNodes([
  ...(['before', 'after'] as const).map(
    (when): EmbedderCase => ({
      name: `an actor that keeps crashing ${when} it registers refuses VMs until it has started`,
      actors: () => [
        {
          ...probe,
          initialState: (context) => {
            const { node, signal } = context;
            if (when === 'before' && broken.has(node)) throw new Error('no database');
            node.eachVm({ signal, prepare: () => prepared.add(node) });
            if (broken.has(node)) throw new Error('no database');
            return probe.initialState(context);
          },
        },
      ],
      run: async (cluster) => {
        const node = cluster.node('host-0');
        await node.vms.define('vm', SPEC);
        broken.add(node);
        await assert.rejects(node.actor(probe).ask({ verb: 'throw' }));
        for (let attempt = 0; attempt < 2; attempt += 1) {
          await assert.rejects(node.vms.start('vm', { host: node.id }), {
            code: 'ERR_DWCP_INCOMPATIBLE',
            message: /actor "probe" has crashed: no database/,
          });
        }
        broken.delete(node);
        await node.actor(probe).ask({ verb: 'echo' });
        await node.vms.start('vm', { host: node.id });
        assert.ok(prepared.has(node));
      },
    }),
  ),
  {
    name: 'stopping a VM that is still being prepared fails, and names the host where it is starting',
    run: async (cluster) => {
      const [, b] = followAll(cluster);
      b.decide = () => sleep(2_000);
      await cluster.node('host-0').vms.define('vm', SPEC);
      const started = cluster.node('host-0').vms.start('vm', { host: 'host-1' });
      await b.saw('prepare vm from null');
      for (const host of HOSTS)
        await assert.rejects(cluster.node(host).vms.stop('vm'), /still starting on "host-1"/);
      await started;
      const { vms } = cluster.node('host-0');
      await vms.stop('vm', { force: true });
      await assert.rejects(vms.stop('vm'), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
    },
  },
  ...[false, true].map(
    (autostart): EmbedderCase => ({
      name: `a host without a prepare handler says that a VM ${autostart ? 'with' : 'without'} autostart may be starting`,
      run: async (cluster) => {
        const { vms } = cluster.node('host-0');
        await vms.define('vm', SPEC, { autostart });
        await vms.start('vm', { host: 'host-0' });
        await vms.stop('vm', { force: true });
        const follower = new Follower(cluster.node('host-1'));
        follower.decide = () => sleep(2_000);
        const started = vms.start('vm', { host: 'host-1' });
        await follower.saw('prepare vm from null');
        await assert.rejects(vms.stop('vm'), {
          code: 'ERR_DWCP_GUEST_UNKNOWN',
          message: /no host runs a VM "vm": it is off, or its start has not finished/,
        });
        await started;
      },
    }),
  ),
  {
    name: 'a stop of a VM that has crashed cancels an adoption that is being prepared, but not a later one',
    run: async (cluster) => {
      assert.ok(cluster instanceof SimulatedCluster);
      const node = cluster.node('host-0');
      await node.vms.define('vm', SPEC);
      await node.vms.start('vm', { host: node.id });
      cluster.killVm('host-0');
      await until(() => node.owners().length === 0);
      const follower = new Follower(node);
      follower.decide = () => node.vms.stop('vm');
      await assert.rejects(node.adopt(GUEST), /"vm" was stopped while it was starting/);
      assert.deepEqual(node.guests(), []);
      await until(() => node.owners().length === 0);
      follower.decide = () => {};
      await node.adopt(GUEST);
    },
  },
  ...Object.entries(CLOSINGS).map(
    ([state, close]): EmbedderCase => ({
      name: `an adoption fails if its host is ${state} after prepare, unless it already was before`,
      run: async (cluster) => {
        const node = cluster.node('host-0');
        const follower = new Follower(node);
        follower.decide = () => close(node);
        await assert.rejects(node.adopt(GUEST), RegExp(`"host-0" is ${state}`));
        assert.deepEqual(node.guests(), []);
        await until(() => node.owners().length === 0);
        follower.decide = () => {};
        await node.adopt(GUEST);
      },
    }),
  ),
  ...[false, true].map((hasPrepare): EmbedderCase => {
    let onStart = (_node: DwcpNode): void => {};
    return {
      name: `a program ${hasPrepare ? 'with' : 'without'} prepare can adopt a VM at once on a host that was drained while it was down`,
      actors: () => [
        {
          ...probe,
          initialState: (context) => {
            onStart(context.node);
            return probe.initialState(context);
          },
        },
      ],
      run: async (cluster) => {
        await cluster.stop('host-1');
        await cluster.node('host-0').maintenance.drain('host-1');
        const adopted = new Promise((resolve) => {
          onStart = (node) => {
            onStart = () => {};
            if (hasPrepare) new Follower(node);
            resolve(node.adopt(GUEST));
          };
        });
        await Promise.all([adopted, cluster.start('host-1')]);
      },
    };
  }),
  {
    name: 'stopping a VM whose destination prepares for it fails, and says that it is migrating',
    run: async (cluster) => {
      const [, b] = followAll(cluster);
      b.decide = () => sleep(2_000);
      const node = cluster.node('host-0');
      const { done } = node.migrate(await node.adopt(GUEST), { to: 'host-1' });
      await b.saw('prepare vm from host-0');
      await assert.rejects(node.vms.stop('vm'), /cannot stop "vm" while it is in migration/);
      await done;
    },
  },
  {
    name: 'a host whose log is behind does not call prepare for a VM that another host owns',
    actors: () => [
      {
        ...probe,
        initialState: (context) => {
          if (adoptsAtStart.isOn) {
            const { notes } = new Follower(context.node);
            context.node.adopt(GUEST).catch(({ code }) => adoptsAtStart.seen.push(...notes, code));
          }
          return probe.initialState(context);
        },
      },
    ],
    run: async (cluster) => {
      await cluster.stop('host-1');
      await cluster.node('host-0').adopt(GUEST);
      adoptsAtStart.isOn = true;
      await cluster.start('host-1');
      await until(() => adoptsAtStart.seen.length > 0);
      adoptsAtStart.isOn = false;
      assert.deepEqual(adoptsAtStart.seen.splice(0), ['ERR_DWCP_NOT_OWNER']);
    },
  },
]);
