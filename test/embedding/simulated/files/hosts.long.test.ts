/** Whose files a call reaches, and how faults and the test's own calls meet them. */
import '../../../../sim/index.ts';
import assert from 'node:assert/strict';
import fs, { createReadStream, createWriteStream, existsSync } from 'node:fs';
import promises from 'node:fs/promises';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { pipeline } from 'node:stream/promises';
import { test } from 'node:test';
import type { ClusterRun } from '../../../../sim/embedder/cluster-run.ts';
import { clusterScenario } from '../../../../sim/embedder/scenario.ts';
import { type Fault, type SimulatedContext, simulate } from '../../../../sim/index.ts';
import { inOwnTask } from '../../../../sim/world/promises.ts';
import { type Agent, planOf, runToEnd, violationOf } from '../agents.ts';

type Files = SimulatedContext['files'];

const MIB = 2 ** 20;

/** The fault lasts from 100 to 500 ms after the agent's start. */
function during(kind: Fault['kind']) {
  const plan = planOf({ kind, host: 0, atUs: 100_000, forUs: 400_000 } as Fault);
  return { plan, timing: { chaosUs: 1_000_000 } };
}

test('each simulated host has its own files in each run, and nothing is written to the real disk', async () => {
  const name = `dwcp-simulated-${process.pid}`;
  const kept: Files[] = [promises];
  const agent: Agent = async ({ id }, { files }) => {
    kept.push(files);
    for (const directory of ['.', '/tmp']) {
      fs.writeFileSync(`${directory}/${name}`, id, { flag: 'wx' });
      await promises.appendFile(`${directory}/${name}`, '!');
    }
  };
  for (const _ of [1, 2]) assert.equal(await violationOf(agent, { hosts: 2 }), null);
  const found = kept.map((files) => files.readFile(name, 'utf8').catch(({ code }) => code));
  assert.deepEqual((await Promise.all(found)).sort(), [
    'ENOENT',
    'host-0!',
    'host-0!',
    'host-1!',
    'host-1!',
  ]);
  assert.equal(existsSync(`/tmp/${name}`), false);
});

test('a simulated file can be streamed from one host to another', async () => {
  const image = Buffer.alloc(300_000, 'image');
  let target: Files | undefined;
  const agent: Agent = async ({ id, streams }, { files, sleep }) => {
    if (id === 'host-1') {
      target = files;
      streams.accept('image', ({ stream }) => pipeline(stream, createWriteStream('copy')));
      return;
    }
    await files.writeFile('image', image);
    await sleep(10);
    await pipeline(createReadStream('image'), await streams.open('host-1', 'image'));
  };
  const settled = async () => (await target?.readFile('copy'))?.equals(image) === true;
  assert.equal(await violationOf(agent, { hosts: 2, settled }), null);
});

test('a file handle closes only after its pending calls and streams have finished, as in Node', async () => {
  const check = async (path: string): Promise<void> => {
    const written = await promises.open(path, 'w');
    void written.write('one\n', 0);
    written.createWriteStream({ start: 4, flush: true }).end('two\n');
    await written.close();
    await assert.rejects(written.stat(), { code: 'EBADF' });
    const read = await promises.open(path);
    const lines: string[] = [];
    for await (const line of read.readLines()) lines.push(line);
    await read.close();
    assert.deepEqual([lines, read.fd], [['one', 'two'], -1]);
    await promises.rm(path);
  };
  await check(`${tmpdir()}/dwcp-handle-${process.pid}`);
  await runToEnd(() => check('file'));
});

test('stat returns the owner and times set by chown and utimes', () =>
  runToEnd(async (_, { files }) => {
    await files.writeFile('f', '');
    assert.ok(Date.now() - (await files.stat('f')).mtimeMs <= 2);
    await files.chown('f', 7, -1);
    await files.utimes('f', 1, new Date(2_000));
    const { uid, gid, atimeMs, mtime } = await files.stat('f');
    assert.deepEqual([uid, gid, atimeMs, mtime], [7, 0, 1_000, new Date(2_000)]);
  }));

for (const kind of ['disk-stall', 'pause'] as const) {
  test(`a ${kind} fault blocks a file system call until the fault ends`, () =>
    runToEnd(async (_, { files }) => {
      const startMs = performance.now();
      let longestMs = 0;
      while (performance.now() < startMs + 200) {
        const beforeMs = performance.now();
        await files.stat('/tmp');
        longestMs = Math.max(longestMs, performance.now() - beforeMs);
      }
      assert.ok(longestMs >= 400 && longestMs < 401, `${longestMs} ms`);
    }, during(kind)));
}

test('a full disk refuses writes until the fault ends', () =>
  runToEnd(async (_, { files, sleep }) => {
    await sleep(200);
    await assert.rejects(files.writeFile('f', 'x'), { code: 'ENOSPC', syscall: 'write' });
    await sleep(400);
    await files.writeFile('f', 'x');
  }, during('disk-full')));

test('after a failed fsync, a second fsync succeeds but the data is still lost in a crash', async () => {
  const found: string[] = [];
  const agent: Agent = async (_, { files, sleep }) => {
    if (existsSync('f')) return void found.push(await files.readFile('f', 'utf8'));
    await sleep(200);
    const file = await files.open('f', 'w');
    await file.write('new');
    await file.sync().catch(({ code }) => found.push(code));
    await sleep(400);
    await file.sync();
    found.push(await files.readFile('f', 'utf8'));
  };
  const { faults } = during('disk-fsync-error').plan;
  const plan = planOf(...faults, { kind: 'crash', host: 0, atUs: 800_000, forUs: 1_000 });
  assert.equal(await violationOf(agent, { plan }), null);
  assert.deepEqual(found, ['EIO', 'new', '\0\0\0']);
});

test('a simulated disk holds 1 GiB, and deleting a file frees its space', () =>
  runToEnd(async (_, { files }) => {
    await files.writeFile('f', Buffer.alloc(2 * MIB));
    const tooMuch = Buffer.alloc(1_023 * MIB);
    const file = await files.open('g', 'w');
    await assert.rejects(file.write(tooMuch), { code: 'ENOSPC' });
    const freeMib = async () => Math.round(((await files.statfs('.')).bavail * 4_096) / MIB);
    assert.equal(await freeMib(), 1_022);
    await files.rm('f');
    assert.equal(await freeMib(), 1_024);
    for (let round = 0; round < 33; round += 1) {
      fs.writeFileSync('f', tooMuch.subarray(0, 32 * MIB));
      fs.unlinkSync('f');
    }
  }));

for (const kind of ['crash', 'pause', 'disk-stall', 'disk-full', 'disk-fsync-error'] as const) {
  test(`a test's own writes to simulated files complete at once and survive a crash, even during a ${kind} fault`, async () => {
    let files: Files;
    const found: unknown[] = [];
    const use = async (): Promise<void> => {
      const startMs = performance.now();
      for (const name of 'abcd') await files.writeFile(name, await files.readFile('own'));
      found.push(performance.now() - startMs);
    };
    const agent: Agent = async (_, context) => {
      files = context.files;
      if (!existsSync('own')) await files.writeFile('own', 'x', { flush: true });
    };
    const onRun = ({ agents: { world } }: ClusterRun): void =>
      void world.schedule(1_300_000, 'use', 'observer', null, () => void use());
    const settled = async (): Promise<boolean> => {
      for (const name of 'abcd') found.push(await files.readFile(name, 'utf8'));
      return true;
    };
    const { faults } = during(kind).plan;
    const plan = planOf(...faults, { kind: 'crash', host: 0, atUs: 800_000, forUs: 1_000 });
    const timing = { setUpUs: 1_000_000, chaosUs: 1_000_000 };
    const scenario = clusterScenario({ hosts: 1, agent, settled, onRun, timing });
    assert.equal((await inOwnTask(() => simulate(scenario, { seed: 1, plan }))).violation, null);
    assert.deepEqual(found, [0, ...'xxxx']);
  });
}

test('an agent still loads real modules with require', () =>
  runToEnd(() => assert.equal(typeof createRequire(import.meta.url)('htm'), 'function')));

const UNSUPPORTED: readonly [what: string, use: () => unknown, message: RegExp][] = [
  ['a link', () => fs.symlinkSync('a', 'b'), /do not support symlink/],
  ['a watch', () => promises.watch('.'), /do not support watch/],
  ['bigint', () => promises.stat('.', { bigint: true }), /bigint/],
  ["the kernel's files", () => existsSync('/dev/kvm'), /such as \/dev\/kvm/],
  ['a file in /proc asynchronously', () => promises.readFile('/proc/stat'), /such as \/proc\/stat/],
  ['a real descriptor', () => fs.fstatSync(0), /fstatSync in a simulation/],
];

for (const [what, use, message] of UNSUPPORTED) {
  test(`a run fails if the agent uses ${what}, although it catches the error`, async () => {
    const violation = await violationOf(() =>
      Promise.resolve()
        .then(use)
        .catch(() => {}),
    );
    assert.equal(violation?.checker, 'tripwire');
    assert.match(violation.message, message);
  });
}

test('using node:fs in the settled callback fails the run, because the callback runs on no host', async () => {
  const violation = await violationOf(() => {}, { settled: () => existsSync('/tmp') });
  assert.match(violation?.message ?? '', /^observer: .*existsSync/);
});

test('an exception in a node:fs callback fails the run as an uncaught exception', async () => {
  const violation = await violationOf(() => fs.stat('.', () => assert.fail('boom')));
  assert.equal(violation?.checker, 'uncaught');
});
