import assert from 'node:assert/strict';
import { actorsOf } from '../../../src/actors/assembly/node-actors.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import type { VmProcedureCore } from '../../../src/protocols/vms/procedure.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { SPEC, untilSettled } from '../../conformance/embedder/each-vm.ts';
import { nodesOf, vmCallCases, winLease } from '../../conformance/embedder/vm-calls.ts';
import { until } from '../../util/until.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([
  ...vmCallCases,
  {
    name: 'the log refuses a stop and a definition whose term ended after their first check',
    async run(cluster) {
      const [a, b, c] = nodesOf(cluster);
      const old = await winLease(a);
      await old.resign();
      const { ifHeld } = await winLease(c);
      await c.vms.define('web', SPEC);
      await c.vms.start('web', { host: b.id });
      const { vms, calls, events } = actorsOf(a);
      const late = { force: true, ifHeld: old.ifHeld };
      const procedures: VmProcedureCore<unknown>[] = [
        new Stop('web', late, vms.knowledge),
        new Define('web', null, vms.knowledge, late),
      ];
      await a.vms.list({ current: true });
      for (const each of procedures)
        await assert.rejects(
          calls.begin((done) => vms.run(each, done)),
          { code: 'ERR_DWCP_LEASE_LOST' },
        );
      assert.equal(b.guests()[0]?.state, 'running');

      await a.vms.stop('web', { force: true, ifHeld });
      const history = events.list({ vm: 'web' }).map(({ kind, via }) => `${kind} ${via}`);
      assert.deepEqual(history, ['definition program', 'start program', 'stop program']);
    },
  },
  {
    name: 'a migration is followed from another host, and keeps its guard, across a restart of its source',
    async run(cluster) {
      const [a, b, c] = nodesOf(cluster);
      await a.vms.define('web', SPEC);
      await a.vms.start('web', { host: b.id });
      const { ifHeld, resign } = await winLease(a);
      const session = a.migrate('web', { to: c.id, hold: true, ifHeld });
      await session.held;
      await cluster.stop('host-1');
      await resign();
      await cluster.start('host-1');
      await until(() => cluster.node('host-1').migrations()[0]?.hold?.isHolding);
      await session.cutover();
      await assert.rejects(session.done, { code: 'ERR_DWCP_LEASE_LOST' });
      await untilSettled(cluster, 'web', b.id);
    },
  },
]);
