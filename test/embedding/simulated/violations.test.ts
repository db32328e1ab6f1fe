/** Each way in which `simulateCluster` must fail a run, or refuse its options. */
import './saved-early.ts';
import assert from 'node:assert/strict';
import { generateKeyPairSync, generatePrime, sign } from 'node:crypto';
import { symlink } from 'node:fs/promises';
import { PassThrough, Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import { timer } from 'rxjs';
import { SimMemory } from '../../../sim/hypervisor/memory.ts';
import { type ClusterOptions, calmPlan, shrinkCluster } from '../../../sim/index.ts';
import { memoryGuest } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { type Agent, boom, planOf, runToEnd, violationOf } from './agents.ts';
import { realSetTimeout } from './saved-early.ts';

const outside = new Promise(() => {});
const { privateKey } = generateKeyPairSync('ed25519');

const FAILING: readonly [what: string, agent: Agent, checker: string, message: RegExp][] = [
  ['throws', boom, 'agent', /^host-0: Error: boom$/],
  ['rejects later', (_, { sleep }) => sleep(100).then(boom), 'agent', /boom/],
  [
    'rejects with a value that is not an Error',
    () => Promise.reject({ why: 1n }),
    'agent',
    /why: 1n/,
  ],
  [
    'leaves a rejection unhandled',
    () => void Promise.resolve().then(boom),
    'unhandled-rejection',
    /boom/,
  ],
  ['throws in a timer', () => setTimeout(boom, 100), 'uncaught', /^host-0: Error: boom$/],
  ['throws in a tick', () => process.nextTick(boom), 'uncaught', /boom/],
  ['throws in a microtask', () => queueMicrotask(boom), 'uncaught', /boom/],
  [
    "ignores a stream's error",
    () => new PassThrough().destroy(new Error('boom')),
    'uncaught',
    /boom/,
  ],
  [
    'creates a symbolic link',
    (_, { sleep }) => sleep(1).then(() => symlink('a', 'b')),
    'tripwire',
    /symlink/,
  ],
  [
    'calls a blocked API and catches the error',
    () =>
      Promise.resolve()
        .then(() => generateKeyPairSync('ed25519'))
        .catch(() => {}),
    'tripwire',
    /generateKeyPairSync.*violations\.test.*give the agent a fake from setUp/,
  ],
  [
    'generates a prime on a thread',
    () => promisify(generatePrime)(16),
    'tripwire',
    /generatePrime/,
  ],
  [
    'signs on a thread',
    () => sign(null, Buffer.of(1), privateKey, boom),
    'tripwire',
    /crypto\.sign/,
  ],
  [
    'throws after the faults have ended',
    (_, { sleep }) => sleep(4_000).then(boom),
    'agent',
    /boom/,
  ],
  [
    'is a generator',
    async function* () {
      yield boom();
    },
    'agent',
    /nothing runs/,
  ],
  ['returns an Observable', () => timer(1), 'agent', /nothing runs/],
  ['returns a function instead of running it', () => boom, 'agent', /nothing runs/],
  ['exits', () => process.exit(0), 'tripwire', /process\.exit/],
  [
    'sets a real timer',
    () => new Promise((resolve) => realSetTimeout(resolve, 1)),
    'tripwire',
    /real timer \(Timeout\).*violations\.test/,
  ],
  [
    'awaits a promise from before the run',
    async () => void (await outside),
    'tripwire',
    /violations\.test.*outside the simulation/,
  ],
];

for (const [what, agent, checker, message] of FAILING) {
  test(`a run fails if the agent ${what}`, async () => {
    const violation = await violationOf(agent);
    assert.equal(violation?.checker, checker, violation?.message);
    assert.match(violation.message, message);
  });
}

test('a dynamic import either completes, as in Node 24, or fails the run', async () => {
  let isLoaded = false;
  const violation = await violationOf(async () => {
    await import('../../../src/crdt.ts');
    isLoaded = true;
  });
  assert.equal(violation?.checker, isLoaded ? undefined : 'tripwire');
});

test('deterministic APIs and a caught assertion do not fail the run', async () => {
  const loaded = Promise.resolve('settings');
  await runToEnd(async () => {
    assert.equal(await loaded, 'settings');
    assert.equal(String(zlib.gunzipSync(await promisify(zlib.gzip)('text'))), 'text');
    const large = Buffer.alloc(100_000, 'text');
    assert.deepEqual(await promisify(zlib.brotliDecompress)(zlib.brotliCompressSync(large)), large);
    await assert.rejects(promisify(zlib.gunzip)('text'), { code: 'Z_DATA_ERROR' });
    assert.throws(
      () => assert.ok(false),
      (error: Error) => error.stack?.includes('violations.test'),
    );
    assert.equal(String(await buffer(Readable.from(['te', 'xt']))), 'text');
    assert.deepEqual(structuredClone({ text: 1 }), { text: 1 });
    assert.equal(sign(null, Buffer.of(1), privateKey).length, 64);
    assert.equal(await new Response('text').text(), 'text');
    process.stderr.write('');
  });
});

test("a subscriber's exception fails the run, unless exceptions are tolerated", async () => {
  const agent: Agent = (node) => {
    node.events$.subscribe(({ type }) => type === 'identity' && boom());
    node.reloadIdentity();
  };
  const violation = await violationOf(agent);
  assert.equal(violation?.checker, 'exception');
  assert.match(violation.message, /a subscriber of events\$ threw: boom/);
  assert.equal(await violationOf(agent, { tolerateExceptions: true }), null);
});

const UNSETTLED: readonly [ClusterOptions['settled'], RegExp][] = [
  [() => false, /never became true/],
  [async () => false, /never became true/],
  [() => [false] as never, /must return a boolean, not \[Array\]/],
  [boom, /kept throwing: boom/],
  [() => new Promise(() => {}), /never answered/],
];

test('a run fails if its settled callback never returns true', async () => {
  for (const [settled, message] of UNSETTLED) {
    const violation = await violationOf(() => {}, { settled });
    assert.equal(violation?.checker, 'settled');
    assert.match(violation.message, message);
  }
});

const WITH_VM = { hosts: 3, guests: { 'host-0': ['x'] }, timing: {} };

test('a run fails for a duplicate running VM if an agent restarts the VM of a host that is only partitioned', async () => {
  const agent: Agent = async (node) => {
    if (node.id !== 'host-1') return;
    await until(() => node.claim('x', 'agent'), 'the claim', {
      retriesOn: () => true,
      everyMs: 500,
    });
    await node.adopt(memoryGuest({ name: 'x', memoryBytes: 2 ** 20 }));
  };
  const plan = planOf({ kind: 'partition', side: [0], oneWay: false, atUs: 0, forUs: 40_000_000 });
  assert.equal((await violationOf(agent, { ...WITH_VM, plan }))?.checker, 'one-runner');
});

test('the checkers detect a deliberate bug that loses memory pages', async ({ mock }) => {
  mock.method(SimMemory.prototype, 'writePage', () => {});
  const agent: Agent = (node) =>
    node.id === 'host-0' && node.migrate('x', { to: 'host-1', verify: 'off' }).done;
  assert.match((await violationOf(agent, WITH_VM))?.checker ?? '', /^(?:landings|guest-writes)$/);
});

test('a run fails if its VMs are not running when setup ends', async () => {
  const violation = await violationOf(() => {}, { ...WITH_VM, timing: { setUpUs: 1_000 } });
  assert.match(violation?.message ?? '', /x was not yet running on host-0.*timing\.setUpUs/);
});

const INVALID: readonly [object, RegExp][] = [
  [{ hosts: 0 }, /hosts cannot be 0/],
  [{ seed: 0.5 }, /seed cannot be 0.5/],
  [{ agent: undefined }, /agent is missing/],
  [{ setled: () => false }, /"setled"/],
  [{ settled: true }, /settled cannot be true/],
  [{ plan: { faults: [] } }, /plan cannot be/],
  [{ plan: planOf({ kind: 'flood' } as never) }, /"flood", which is unknown/],
  [{ plan: planOf({ kind: 'crash', host: 0, atMs: 1 } as never) }, /faults\[0\]\.atUs is missing/],
  [{ guests: { 'host-7': ['x'] } }, /"host-7"/],
  [{ guests: { 'host-0': ['x', 'x'] } }, /"x" twice/],
  [{ timing: { chaosMs: 1 } }, /"chaosMs"/],
  [{ actors: [{}] }, /actor/],
];

test('invalid simulateCluster options are refused with their cause', async () => {
  for (const [options, message] of INVALID) {
    await assert.rejects(
      violationOf(() => {}, options),
      { code: 'ERR_DWCP_USAGE', message },
    );
  }
});

test('a shrunk plan names the host that an aimed fault hit, and says whether a limit ended the search', async () => {
  const restarted = new Set<string>();
  const shrunk = await shrinkCluster(
    {
      hosts: 3,
      seed: 1,
      plan: {
        ...calmPlan,
        faults: [{ kind: 'crash', host: 99, aimed: true, atUs: 100_000, forUs: 100_000 }],
      },
      setUp: () => new Set<string>(),
      agent: ({ id }, { fakes: started }) => {
        if (started.has(id)) restarted.add(id);
        assert.ok(!started.has(id));
        started.add(id);
      },
    },
    { maxMs: 60_000, maxRuns: 1 },
  );
  const [fault] = shrunk?.configuration.plan.faults ?? [];
  assert.ok(fault?.kind === 'crash' && !fault.aimed);
  assert.deepEqual([...restarted], [`host-${fault.host}`]);
  assert.equal(shrunk?.isCutShort, true);
});
