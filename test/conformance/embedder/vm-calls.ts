/** What a controller's calls about VMs promise, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import type { DwcpNode, Lease } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import { type EmbedderCase, HOSTS, type TestCluster } from './cluster.ts';
import { Follower, SPEC, untilSettled, withVm } from './each-vm.ts';

const LOST = { code: 'ERR_DWCP_LEASE_LOST' };

/** The lease is a copy, so that only the log knows when its term ends. */
export async function winLease(
  node: DwcpNode,
): Promise<{ ifHeld: Lease; resign: () => Promise<void> }> {
  const candidacy = new AbortController();
  const leases: Lease[] = [];
  const options = { ttlMs: 3_600_000, signal: candidacy.signal };
  const ended = node.elect('controller', options, ({ lease }) => void leases.push({ ...lease }));
  const resign = async (): Promise<void> => {
    candidacy.abort();
    await ended;
  };
  return { ifHeld: await until(() => leases[0]), resign };
}

export function nodesOf(cluster: TestCluster): [DwcpNode, DwcpNode, DwcpNode] {
  return HOSTS.map((host) => cluster.node(host)) as [DwcpNode, DwcpNode, DwcpNode];
}

async function ownerOf(node: DwcpNode, vm: string): Promise<string | null | undefined> {
  return (await node.vms.list({ current: true })).find((each) => each.vm === vm)?.owner;
}

export const vmCallCases: readonly EmbedderCase[] = [
  {
    name: 'every call refuses an unknown option, and a guard that is undefined',
    async run(cluster) {
      const [a, b] = nodesOf(cluster);
      const notes = a.documents('notes', { parse: String });
      type Call = (options: object) => Promise<unknown>;
      const guardedCalls: readonly Call[] = [
        (options) => notes.put('a', 'x', options),
        (options) => notes.delete('a', options),
        (options) => a.commit([notes.write('a', 'x')], options),
        (options) => a.vms.define('web', SPEC, options),
        (options) => a.vms.start('web', options),
        (options) => a.vms.stop('web', options),
        (options) => a.vms.protect('web', options),
        (options) => a.vms.unprotect('web', options),
        (options) => a.migrate('web', { to: b.id, ...options }).done,
      ];
      const otherCalls: readonly Call[] = [
        (options) => notes.get('a', options),
        (options) => notes.list(options),
        (options) => a.ready(options),
        (options) => a.vms.list(options),
        (options) => a.checkMove('web', { to: b.id, ...options }),
        (options) => a.cancel('id', options),
        (options) => a.claim('web', 'ann', options),
        (options) => a.streams.open(b.id, 'name', options),
        (options) => a.state.publish('name', new Uint8Array(1), { to: [b.id], ...options }),
        (options) => a.placement.propose({ type: 'evacuate', subject: b.id, ...options }),
        (options) => a.maintenance.drain(b.id, options),
        (options) => a.maintenance.prepareShutdown(options),
        (options) => a.recovery.recover('ann', options),
      ];
      const code = 'ERR_DWCP_USAGE';
      for (const call of [...guardedCalls, ...otherCalls])
        await assert.rejects(call({ lease: 1 }), { code, message: /"lease"/ });
      for (const call of guardedCalls)
        await assert.rejects(call({ ifHeld: undefined }), { code, message: /ifHeld is undefined/ });
    },
  },
  {
    name: 'the holder of a lease defines, starts, migrates and stops a VM anywhere, and its predecessor cannot',
    run: withVm(async (cluster) => {
      const [a, b, c] = nodesOf(cluster);
      const old = await winLease(a);
      await old.resign();
      const { ifHeld } = await winLease(b);
      const late = { ifHeld: old.ifHeld };

      await assert.rejects(a.vms.define('web', SPEC, late), LOST);
      assert.equal(await ownerOf(c, 'web'), undefined);
      await b.vms.define('web', SPEC, { ifHeld });
      assert.equal(await ownerOf(c, 'web'), null);
      await assert.rejects(a.vms.start('web', late), LOST);
      await b.vms.start('web', { host: c.id, ifHeld });
      await assert.rejects(a.migrate('web', { to: b.id, ...late }).done, LOST);
      await assert.rejects(a.vms.stop('web', { force: true, ...late }), LOST);
      await assert.rejects(a.vms.define('web', null, late), LOST);
      await assert.rejects(a.vms.protect('web', late), LOST);
      await assert.rejects(a.vms.unprotect('web', late), LOST);
      assert.equal(c.guests()[0]?.state, 'running');

      await b.migrate('web', { to: a.id, ifHeld }).done;
      await untilSettled(cluster, 'web', a.id);
      await b.vms.stop('web', { force: true, ifHeld });
      assert.equal(await ownerOf(c, 'web'), null);
      await assert.rejects(b.vms.start('web', { ifHeld: 'controller' as never }), {
        code: 'ERR_DWCP_USAGE',
      });
    }),
  },
  {
    name: 'a start and a migration are refused if their term ends while they are under way',
    run: withVm(async (cluster) => {
      const [a, b, c] = nodesOf(cluster);
      await a.vms.define('web', SPEC);
      const starter = await winLease(a);
      const follower = new Follower(b);
      follower.decide = async () => {
        await starter.resign();
        await winLease(c).then(({ resign }) => resign());
      };
      await assert.rejects(a.vms.start('web', { host: b.id, ifHeld: starter.ifHeld }), LOST);
      assert.equal(await ownerOf(c, 'web'), null);
      follower.end();

      await a.vms.start('web', { host: b.id });
      const mover = await winLease(a);
      const session = a.migrate('web', { to: c.id, hold: true, ifHeld: mover.ifHeld });
      await session.held;
      await mover.resign();
      await winLease(c);
      await session.cutover();
      await assert.rejects(session.done, LOST);
      await untilSettled(cluster, 'web', b.id);
      await until(() => b.guests()[0]?.state === 'running');
    }),
  },
  {
    name: 'any host checks, follows and cancels the migration of a VM, also of a stopped one',
    run: withVm(async (cluster) => {
      const [a, b, c] = nodesOf(cluster);
      await b.vms.define('web', SPEC);
      await b.vms.start('web', { host: b.id });
      assert.equal((await a.checkMove('web', { to: c.id })).from, b.id);
      await assert.rejects(a.migrate('web', { to: b.id }).done, {
        code: 'ERR_DWCP_GUEST_STATE',
        message: /already on "host-1"/,
        isRetryable: false,
      });
      await assert.rejects(a.migrate('db', { to: b.id }).done, { code: 'ERR_DWCP_GUEST_UNKNOWN' });

      const held = a.migrate('web', { to: c.id, hold: true });
      await held.held;
      held.cancel();
      await assert.rejects(held.done, { code: 'ERR_DWCP_CANCELLED' });
      await untilSettled(cluster, 'web', b.id);

      const session = c.migrate('web', { to: c.id });
      const phases: string[] = [];
      session.progress$.subscribe({
        next: ({ phase }) => phases.push(phase),
        complete: () => phases.push('end'),
      });
      const receipt = await session.done;
      assert.deepEqual(
        receipt,
        b.migrations().find(({ migrationId }) => migrationId === session.id)?.receipt,
      );
      assert.deepEqual(phases.slice(-2), ['completed', 'end']);

      await untilSettled(cluster, 'web', c.id);
      await a.vms.stop('web', { force: true });
      const { from, isStopped } = await a.migrate('web', { to: b.id }).done;
      assert.deepEqual([from, isStopped], [c.id, true]);
    }),
  },
  {
    name: 'a current list of VMs fails on a host that is cut off, and the plain one does not',
    async run(cluster) {
      const { vms } = cluster.node('host-0');
      cluster.isolate('host-0');
      await assert.rejects(vms.list({ current: true, timeoutMs: 500 }), {
        code: 'ERR_DWCP_TIMEOUT',
      });
      assert.deepEqual(await vms.list(), []);
      cluster.heal();
    },
  },
];
