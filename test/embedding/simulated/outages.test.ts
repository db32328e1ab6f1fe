/** The faults of `simulateCluster` that outlast time-outs, stop an agent cleanly, or lose a host. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { firstValueFrom, ignoreElements } from 'rxjs';
import {
  type ClusterOptions,
  drawPlan,
  type Fault,
  type PlanShape,
  simulateCluster,
} from '../../../sim/index.ts';
import { type Agent, boom, planOf } from './agents.ts';

const SHAPE = { hosts: 3, clients: 0, durationUs: 5_000_000 };
const BRIEF = { chaosUs: 1_000_000, progressUs: 3_000_000 };
const STOP: Fault = { kind: 'stop', host: 0, atUs: 100_000, forUs: 1_000 };
const LOSS: Fault = { kind: 'host-loss', host: 2, atUs: 100_000, forUs: 1_000 };

function faultsOf(shape: PlanShape): Fault[] {
  return Array.from({ length: 100 }, (_, seed) => drawPlan(seed, shape).faults).flat();
}

function run(fault: Fault, more: Partial<ClusterOptions>) {
  const plan = planOf(fault);
  return simulateCluster({ hosts: 3, seed: 1, plan, timing: BRIEF, agent: () => {}, ...more });
}

test('default fault plans include outages longer than every timeout, host loss and agent stops, but no bit rot', () => {
  const faults = faultsOf(SHAPE);
  assert.ok(faults.some(({ long, forUs }) => long === true && forUs > 300_000_000));
  const kinds = new Set(faults.map(({ kind }) => kind));
  assert.deepEqual(
    (['host-loss', 'stop', 'pause-at-write', 'disk-bit-rot'] as const).map((it) => kinds.has(it)),
    [true, true, true, false],
  );
});

test('a fault plan that sets kinds, faultMaxUs or clients contains no long outage and no host loss', () => {
  const shapes: Partial<PlanShape>[] = [{ kinds: ['crash'] }, { faultMaxUs: 1e6 }, { clients: 1 }];
  for (const more of shapes) {
    const faults = faultsOf({ ...SHAPE, ...more });
    assert.ok(!faults.some(({ long, kind }) => long === true || kind === 'host-loss'));
  }
});

test('a fault plan for two hosts has no host loss, because the survivor would have no quorum', () => {
  assert.ok(!faultsOf({ ...SHAPE, hosts: 2 }).some(({ kind }) => kind === 'host-loss'));
});

test('only a fault marked as long outlasts the fault injection phase, and the timeouts that it causes are counted', async () => {
  const cut: Fault = { kind: 'partition', side: [0], oneWay: false, atUs: 0, forUs: 12_000_000 };
  const agent: Agent = async (node, { sleep }) => {
    await sleep(100);
    await node
      .documents('any', { parse: Number })
      .put(node.id, 1)
      .catch(() => {});
  };
  const more = { agent, settled: () => true };
  assert.deepEqual((await run(cut, more)).errors, {});
  const { ok, errors, faults } = await run({ ...cut, long: true }, more);
  assert.deepEqual([ok, errors, faults['long partition']], [true, { ERR_DWCP_TIMEOUT: 1 }, 1]);
});

test('while all disks stall, a write that a former leader rejects is not resent in a tight loop', async () => {
  const stall = (host: number): Fault => ({
    ...STOP,
    kind: 'disk-stall',
    host,
    forUs: 8e6,
    long: true,
  });
  const agent: Agent = async (node, { sleep }) => {
    await sleep(200);
    await node
      .documents('any', { parse: Number })
      .put(node.id, 1)
      .catch(() => {});
  };
  const plan = planOf(stall(0), stall(1), stall(2));
  const { violation, events } = await run(STOP, { plan, agent, settled: () => true });
  assert.equal(violation, null);
  assert.ok(events < 20_000, `${events} events`);
});

test('a pause-at-write fault ends its pause once another host has overtaken the write, and pauses again', async () => {
  const fault: Fault = { kind: 'pause-at-write', atUs: 0, forUs: 40_000_000, long: true };
  const pausesMs: number[] = [];
  const agent: Agent = async (node, { sleep }) => {
    for (; ; await sleep(500)) {
      const beganMs = Date.now();
      await node
        .documents('any', { parse: Number })
        .put('a', 1)
        .catch(() => {});
      if (Date.now() - beganMs > 3_000) pausesMs.push(Date.now() - beganMs);
    }
  };
  assert.equal((await run(fault, { agent, settled: () => true })).violation, null);
  assert.ok(pausesMs.length > 2 && Math.max(...pausesMs) < 12_000, pausesMs.join());
});

test('a write delayed by a pause-at-write fault overwrites a newer write, unless it is conditional on the revision', async () => {
  const fault: Fault = { kind: 'pause-at-write', atUs: 300_000, forUs: 5_000_000, long: true };
  const lastWriter = async (isConditional: boolean) => {
    let last: string | undefined;
    const agent: Agent = async (node, { sleep }) => {
      const notes = node.documents('notes', { parse: String });
      await sleep({ 'host-0': 0, 'host-1': 600, 'host-2': 1_000 }[node.id] ?? 0);
      const ifRevision = (await notes.get('a'))?.revision ?? 0;
      await notes.put('a', node.id, isConditional ? { ifRevision } : {}).catch(() => {});
      if (node.id === 'host-1') last = (await notes.get('a'))?.value;
    };
    assert.equal((await run(fault, { agent })).violation, null);
    return last;
  };
  assert.deepEqual([await lastWriter(false), await lastWriter(true)], ['host-1', 'host-2']);
});

test('a pause-at-write fault also holds back a call about a VM', async () => {
  const fault: Fault = { kind: 'pause-at-write', atUs: 300_000, forUs: 5_000_000, long: true };
  let tookMs = 0;
  const agent: Agent = async (node, { sleep }) => {
    if (node.id !== 'host-0') return;
    await node.vms.stop('web').catch(() => {});
    await sleep(600);
    const beganMs = Date.now();
    await node.vms.stop('web').catch(() => {});
    tookMs = Date.now() - beganMs;
  };
  assert.equal((await run(fault, { agent })).violation, null);
  assert.ok(tookMs > 4_000, `${tookMs} simulated ms`);
});

test("a clean stop runs the agent's shutdown code to completion, and then starts a new agent", async () => {
  const steps: string[] = [];
  const agent: Agent = async (node, { signal, sleep }) => {
    if (node.id !== 'host-0') return;
    steps.push('started');
    await once(signal, 'abort');
    await sleep(1_500);
    steps.push('shut down');
  };
  const { violation } = await run(STOP, { agent, settled: () => true });
  assert.deepEqual([violation, steps], [null, ['started', 'shut down', 'started']]);
});

test('a clean stop fails the run if shutdown code throws, but not because of calls that the stop interrupts', async () => {
  const broken: Agent = (_, { signal }) => once(signal, 'abort').then(boom);
  assert.equal((await run(STOP, { agent: broken })).violation?.checker, 'agent');
  const careless: Agent = (node, { sleep }) => {
    const poll = async () => {
      for (; ; await sleep(100)) await node.documents('any', { parse: Number }).get('a');
    };
    if (node.id === 'host-0') void poll();
  };
  assert.equal((await run(STOP, { agent: careless, settled: () => true })).violation, null);
});

test("a clean stop completes the node's observables, and errors on other hosts still fail the run", async () => {
  const waiting: Agent = (node) => firstValueFrom(node.events$.pipe(ignoreElements()));
  assert.equal((await run(STOP, { agent: waiting, settled: () => true })).violation, null);
  const aborting: Agent = ({ id }, { sleep }) => {
    if (id === 'host-1') void sleep(300).then(() => AbortSignal.abort().throwIfAborted());
    return sleep(2_000);
  };
  assert.equal((await run(STOP, { agent: aborting })).violation?.checker, 'unhandled-rejection');
});

test('a simulated agent that ignores its abort signal is killed after 5 s and restarted, and the run still passes', async () => {
  const lives: { abortedAtMs: number; lastTickAtMs: number }[] = [];
  const agent: Agent = ({ id }, { signal }) => {
    const life = { abortedAtMs: Number.NaN, lastTickAtMs: Number.NaN };
    if (id === 'host-0') lives.push(life);
    signal.addEventListener('abort', () => {
      life.abortedAtMs = Date.now();
    });
    setInterval(() => {
      life.lastTickAtMs = Date.now();
    }, 100);
  };
  const { violation } = await run(STOP, { agent, settled: () => true });
  const [first = assert.fail('the agent never started')] = lives;
  const secondsUntilKilled = Math.round((first.lastTickAtMs - first.abortedAtMs) / 1_000);
  assert.deepEqual([violation, secondsUntilKilled, lives.length], [null, 5, 2]);
});

test('the simulator does not revive a lost host if the settled callback returns true without that host', async () => {
  let ids: string[] = [];
  const { violation } = await run(LOSS, {
    guests: { 'host-2': ['x'] },
    settled: (nodes) => {
      ids = nodes.map(({ id }) => id);
      return true;
    },
  });
  assert.deepEqual([violation, ids], [null, ['host-0', 'host-1']]);
});

test('if the settled callback needs a lost host, the host is revived, or with survivesHostLoss the run fails', async () => {
  const needsAll: Partial<ClusterOptions> = {
    guests: { 'host-2': ['x'] },
    settled: (nodes) => nodes[2]?.guests()[0]?.state === 'running',
  };
  const { violation, sometimes } = await run(LOSS, needsAll);
  assert.deepEqual([violation, sometimes['a lost host had to be brought back']], [null, 1]);
  const strict = await run(LOSS, { ...needsAll, survivesHostLoss: true });
  assert.match(strict.violation?.message ?? '', /without host-2, settled\(nodes\) never became/);
});

test('a settled condition that never holds fails the run even if a host was lost', async () => {
  assert.equal((await run(LOSS, { settled: () => false })).violation?.checker, 'settled');
});

test('a node that starts while a peer is lost becomes ready, whichever of the two initiates connections', async () => {
  for (const host of [0, 2]) {
    const ready: string[] = [];
    const { violation } = await run(LOSS, {
      plan: planOf({ ...LOSS, host }, { kind: 'crash', host: 1, atUs: 200_000, forUs: 1_000 }),
      timing: { chaosUs: 1_000_000 },
      agent: async (node) => {
        await node.ready();
        ready.push(node.id);
      },
      survivesHostLoss: true,
      settled: () => ready.filter((id) => id === 'host-1').length === 2,
    });
    assert.equal(violation, null);
  }
});

test('a restarted agent sees its VMs as soon as its code starts', async () => {
  const seen: number[] = [];
  const stops = [1, 2, 3, 4].map((step) => ({ ...STOP, atUs: step * 500_000 }));
  await run(STOP, {
    hosts: 1,
    guests: { 'host-0': ['x'] },
    plan: planOf(...stops),
    timing: {},
    agent: (node) => seen.push(node.guests().length),
  });
  assert.deepEqual(seen, [1, 1, 1, 1, 1]);
});

test('with fencing, the defined VM of a lost host fails over', async () => {
  const agent: Agent = async (node) => {
    if (node.id !== 'host-2') return;
    await node.vms.define('x', { kind: 'memory', memoryBytes: 2 ** 22, dirtyBytesPerSec: 0 });
    await node.vms.start('x', { host: node.id });
  };
  const { violation } = await run(
    { ...LOSS, atUs: 900_000 },
    {
      agent,
      fencing: { afterMs: 2_000 },
      survivesHostLoss: true,
      timing: { chaosUs: 1_000_000 },
      settled: (nodes) => nodes.some((node) => node.guests()[0]?.state === 'running'),
    },
  );
  assert.equal(violation, null);
});
