/** What a handover of storage decides, and `dwcp-release` against a process with a named thread. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { inspect } from 'node:util';
import {
  allThreadsStopped,
  cephThreadIds,
  freeze,
  kill,
  readStartTicks,
  thaw,
} from '../../src/hypervisors/process/control.ts';
import { QemuStorageHandover } from '../../src/hypervisors/vmm/handover/handover.ts';
import { processStorage } from '../../src/hypervisors/vmm/handover/process-storage.ts';
import { runQmpSequence } from '../../src/hypervisors/vmm/run-qmp-sequence.ts';
import { EMPTY_LAUNCH } from '../../src/ports/vmm/launch-data.ts';
import {
  planStorageHandover,
  type StorageHandoverFacts,
  type StorageHandoverPlan,
} from '../../src/protocols/vmm/handover/plan.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

const UNSAFE = { cache: { direct: false, 'no-flush': true } };
const RBD = { drv: 'rbd', file: 'rbd:vms/web:key=SECRET' };

/** Plans for one drive with these nodes, top first. */
function plan(
  chain: readonly object[],
  facts: Partial<StorageHandoverFacts> = {},
): Promise<StorageHandoverPlan> {
  const nodes = chain.map((node, at) => ({
    'node-name': `n${at}`,
    ro: false,
    detect_zeroes: 'off',
    ...node,
  }));
  const drive = nodes.reduceRight((parent, node) => ({ ...node, parent }), {});
  const execute = (command: string, _: unknown, done: Completion<unknown>): void =>
    done(succeeded(command === 'query-blockstats' ? [{ ...drive, device: 'root' }] : nodes));
  const usual = { vm: 'web', copiedFiles: [], mayPostcopy: false, resolve: String };
  return toPromise((done) =>
    runQmpSequence({ execute }, planStorageHandover({ ...usual, ...facts }), done),
  );
}

test('the handover flushes every disk file that QEMU never flushes, except copied and temporary files', async () => {
  const unsafe = (file: string, ro = false) => ({ drv: 'file', file, ro, ...UNSAFE });
  const nodes = [unsafe('/top'), unsafe('/base', true), unsafe('/copy'), unsafe('/tmp/vl.AB12cd')];
  const { files } = await plan([...nodes, { drv: 'file', file: '/safe' }], {
    copiedFiles: ['/copy'],
  });
  assert.deepEqual(files, ['/top', '/base']);
  await assert.rejects(plan(nodes, { mayPostcopy: true }), /post-copy: QEMU never flushes \/top/);
});

test('a Ceph disk whose cache QEMU never flushes is refused, and the error names only its pool and image', async () => {
  await assert.rejects(plan([{ ...RBD, ...UNSAFE }]), (error: Error) => {
    assert.doesNotMatch(inspect(error), /SECRET/);
    assert.match(error.message, /writes to vms\/web and never flushes/);
    return true;
  });
});

test("the source QEMU's exit is delayed only if the destination cannot take Ceph's exclusive lock by an empty write", async () => {
  const tops = [{ drv: 'raw' }, { drv: 'luks' }, { drv: 'raw', detect_zeroes: 'unmap' }];
  for (const [at, top] of tops.entries()) {
    const { releases, lingers, warnings } = await plan([top, RBD]);
    assert.deepEqual([releases, lingers, warnings.length > 0], [true, at > 0, at > 0]);
    assert.doesNotMatch(warnings.join(), /SECRET/);
  }
});

const CLIENT = `const fs = require('fs');
  fs.writeFileSync('/proc/thread-self/comm', 'msgr-worker-0');
  for (const byte = Buffer.alloc(1); fs.readSync(0, byte); ) fs.writeSync(1, byte);`;

/** A frozen process whose one Ceph thread has just answered. */
async function released(t: TestContext) {
  const child = spawn(process.execPath, [
    '-e',
    'new worker_threads.Worker(process.argv[1], { eval: true })',
    CLIENT,
  ]);
  t.after(() => child.kill('SIGKILL'));
  const echo = () =>
    new Promise((resolve) => child.stdin.write('x', () => child.stdout.once('data', resolve)));
  await echo();
  const { pid = 0 } = child;
  const id = { pid, startTicks: readStartTicks(pid) ?? 0 };
  const status = (field: string, thread = cephThreadIds(id)[0]) =>
    new RegExp(`^${field}:\\s+(\\S+)`, 'm').exec(
      readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8'),
    )?.[1];
  await toPromise<void>((done) => freeze(id, done));
  await toPromise<void>((done) => processStorage(id).thawCephClientOnly(done));
  await echo();
  assert.equal(status('State', String(pid)), 'T');
  assert.ok(allThreadsStopped(id));
  const tracer = Number(status('TracerPid'));
  assert.ok(tracer > 0);
  const ended = () => until(() => readStartTicks(tracer) === null, 'dwcp-release has ended');
  return { id, echo, status, tracer, ended };
}

const asRoot = { skip: process.getuid?.() !== 0 && 'tracing another process needs root' };

test(
  'killing the dwcp-release helper leaves every thread of the frozen process stopped',
  asRoot,
  async (t) => {
    const { id, status, tracer } = await released(t);
    process.kill(tracer, 'SIGKILL');
    await until(() => status('State') === 'T', 'the Ceph thread is stopped again');
    assert.ok(allThreadsStopped(id));
  },
);

test(
  'the dwcp-release helper exits when the frozen process is thawed or killed',
  asRoot,
  async (t) => {
    const thawed = await released(t);
    thaw(thawed.id);
    await thawed.ended();
    await thawed.echo();
    assert.equal(allThreadsStopped(thawed.id), false);
    const killed = await released(t);
    await toPromise<void>((done) => kill(killed.id, done));
    await killed.ended();
  },
);

test("the wait for Ceph to drop an exited client does not depend on the clock's starting value", async () => {
  let nowUs = 7e9;
  const handover = new QemuStorageHandover({
    vm: 'web',
    monitor: {
      execute: (_command, _args, done) => done(succeeded([{ ...RBD, ro: false }])),
      onEvent: () => () => {},
    },
    storage: processStorage({
      pid: process.pid,
      startTicks: readStartTicks(process.pid) ?? assert.fail(),
    }),
    clock: {
      ...systemClock(),
      nowUs: () => nowUs,
      setTimer: (_, fire) => systemClock().setTimer(0, fire),
    },
  });
  handover.onMigrationEnded();
  nowUs += 8e6;
  await toPromise<void>((done) => handover.prepare({ launch: EMPTY_LAUNCH }, done));
  assert.equal(handover.steps.slowForUs, 30e6);
});
