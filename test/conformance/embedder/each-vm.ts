/** `eachVm`, and messages to a VM's owner. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { VmSpec } from '../../../src/api.ts';
import { memoryGuest } from '../../../src/hypervisors/memory/handle.ts';
import { until, untilEqual } from '../../util/until.ts';
import { type EmbedderCase, HOSTS, type TestCluster } from './cluster.ts';
import { faultsOf, probe } from './probe-actor.ts';

export const SPEC: VmSpec & { kind: 'memory' } = {
  kind: 'memory',
  memoryBytes: 2 ** 20,
  dirtyBytesPerSec: 0,
};

/** A registration that notes each call and each abort. */
export class Follower {
  readonly notes: string[] = [];
  readonly end: () => void;
  decide: (vm: string) => unknown = () => {};

  constructor(node: DwcpNode, prepareTimeoutMs?: number) {
    const recordAbort = (what: string, signal: AbortSignal): void =>
      signal.addEventListener('abort', () =>
        this.notes.push(`${what}: ${signal.reason.code.slice(9)}`),
      );
    this.end = node.eachVm({
      prepareTimeoutMs,
      prepare: ({ vm, from, signal }) => {
        this.notes.push(`prepare ${vm} from ${from}`);
        recordAbort(`undo ${vm}`, signal);
        return this.decide(vm);
      },
      run: async ({ vm, signal }) => {
        this.notes.push(`run ${vm}`);
        recordAbort(`end ${vm}`, signal);
        await once(signal, 'abort');
        signal.throwIfAborted();
      },
    });
  }

  refuse(why: string): void {
    this.decide = () => Promise.reject(new Error(why));
  }

  /** Waits until these are all the notes since the last call. */
  async saw(...notes: readonly string[]): Promise<void> {
    await untilEqual(() => this.notes, [...notes], 'the handlers were called');
    this.notes.length = 0;
  }
}

export function followAll(cluster: TestCluster): [Follower, Follower, Follower] {
  return HOSTS.map((host) => new Follower(cluster.node(host))) as [Follower, Follower, Follower];
}

/** A real guest outlives its node, so every case ends its own. */
export function withVm(run: EmbedderCase['run']): EmbedderCase['run'] {
  return async (cluster) => {
    try {
      await run(cluster);
    } finally {
      for (const node of HOSTS.map((host) => cluster.node(host)))
        for (const { name } of node.guests()) await node.vms.stop(name, { force: true });
    }
  };
}

export async function untilSettled(cluster: TestCluster, vm: string, host: string): Promise<void> {
  const isSettled = (node: DwcpNode): boolean => {
    const owner = node.owners().find((each) => each.vm === vm);
    if (owner?.owner !== host || owner.movingTo !== null) return false;
    // A source lists its frozen copy until the verification ends.
    const copy = node.guests().find(({ name }) => name === vm);
    return node.id === host ? copy?.migrationId === null : copy === undefined;
  };
  await until(() => HOSTS.every((each) => isSettled(cluster.node(each))), `${vm} is on ${host}`);
}

const followers = new WeakMap<DwcpNode, Follower>();
const follower: typeof probe = {
  ...probe,
  initialState: (context) => {
    followers.set(context.node, new Follower(context.node));
    return probe.initialState(context);
  },
};

export const eachVmCases: readonly EmbedderCase[] = [
  {
    name: 'eachVm and ownerOf follow a VM through migrations, a refusal and a restart of its agent',
    actors: () => [follower],
    run: withVm(async (cluster) => {
      const [node, third] = [cluster.node('host-0'), cluster.node('host-2')];
      const [a, b, c] = HOSTS.map((host) => followers.get(cluster.node(host)));
      assert.ok(a && b && c);
      const faults = HOSTS.map((host) => faultsOf(cluster.node(host)));
      const owner = third.actor(probe, { ownerOf: 'vm' });
      await assert.rejects(owner.ask({ verb: 'echo' }), { code: 'ERR_DWCP_GUEST_UNKNOWN' });

      await node.adopt(memoryGuest({ name: 'vm', memoryBytes: SPEC.memoryBytes }));
      await a.saw('prepare vm from null', 'run vm');
      await untilSettled(cluster, 'vm', 'host-0');
      assert.equal((await owner.ask({ verb: 'echo' })).host, 'host-0');

      c.refuse('no uplink');
      await node.checkMove('vm', { to: 'host-2' });
      await assert.rejects(node.migrate('vm', { to: 'host-2' }).done, {
        code: 'ERR_DWCP_INCOMPATIBLE',
        message: /the program on "host-2" refused "vm": no uplink/,
      });
      await c.saw('prepare vm from host-0', 'undo vm: INCOMPATIBLE');

      b.decide = () => assert.equal(node.guests()[0]?.state, 'running');
      await node.migrate('vm', { to: 'host-1' }).done;
      await a.saw('end vm: GUEST_UNKNOWN', 'undo vm: GUEST_UNKNOWN');
      await b.saw('prepare vm from host-0', 'run vm');
      assert.equal((await owner.ask({ verb: 'echo' })).host, 'host-1');
      await untilSettled(cluster, 'vm', 'host-1');

      await cluster.stop('host-1');
      await until(() => third.peers().some(({ connected }) => !connected));
      const waiting = owner.ask({ verb: 'echo' }, { timeoutMs: 100_000 });
      await cluster.start('host-1');
      assert.deepEqual(b.notes, ['end vm: CLOSED']);
      assert.equal((await waiting).host, 'host-1');
      await followers.get(cluster.node('host-1'))?.saw('run vm');
      assert.deepEqual(faults.flat(), []);
    }),
  },
  {
    name: 'starting a VM and evacuating a host skip hosts whose prepare handler refuses the VM',
    run: withVm(async (cluster) => {
      const node = cluster.node('host-0');
      const all = followAll(cluster);
      const [a, b, c] = all;
      await node.vms.define('vm', SPEC);
      for (const each of all) each.refuse('no uplink');
      await assert.rejects(node.vms.start('vm'), { message: /(no uplink.*){3}/ });
      for (const each of all) await each.saw('prepare vm from null', 'undo vm: INCOMPATIBLE');
      assert.deepEqual(node.owners(), []);

      a.decide = () => {};
      await node.vms.start('vm', { host: 'host-0' });
      await a.saw('prepare vm from null', 'run vm');
      await untilSettled(cluster, 'vm', 'host-0');

      const plan = await node.placement.propose({ type: 'evacuate', subject: 'host-0' });
      assert.deepEqual([b.notes, c.notes], [[], []]);
      const [first, second] = plan.moves[0]?.to === 'host-1' ? [b, c] : [c, b];
      second.decide = () => {};
      await node.placement.run(plan.id, 'test');
      await first.saw('prepare vm from host-0', 'undo vm: INCOMPATIBLE');
      await second.saw('prepare vm from host-0', 'run vm');
      await untilSettled(cluster, 'vm', second === b ? 'host-1' : 'host-2');
    }),
  },
];
