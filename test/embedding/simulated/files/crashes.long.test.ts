/** What a crash does to a host's files. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { type SimulatedContext, simulateCluster } from '../../../../sim/index.ts';
import { type Agent, planOf } from '../agents.ts';

type Files = SimulatedContext['files'];

const PAGE = 4_096;
const CRASH_EVERY_US = 400_000;

/** Crashes one host repeatedly. `agent` must find what its previous start has left. */
function crashing(agent: Agent, seed: number, crashes: number, everyUs = CRASH_EVERY_US) {
  const faults = Array.from({ length: crashes }, (_, index) => {
    return { kind: 'crash', host: 0, atUs: (index + 1) * everyUs, forUs: 1_000 } as const;
  });
  const timing = { setUpUs: 1_000_000, chaosUs: (crashes + 1) * everyUs };
  const plan = planOf(...faults);
  return simulateCluster({ hosts: 1, seed, plan, timing, agent, settled: () => true });
}

/** All that `inspect` finds after a crash that follows `write`, over many crashes. */
async function outcomes(
  write: (files: Files, directory: string) => Promise<unknown>,
  inspect: (files: Files, directory: string) => Promise<unknown>,
): Promise<unknown[]> {
  const found: unknown[] = [];
  let starts = 0;
  const agent: Agent = async (_, { files }) => {
    if (starts > 0) found.push(await inspect(files, `/${starts}`).catch(({ code }) => code));
    starts += 1;
    await files.mkdir(`/${starts}`);
    await write(files, `/${starts}`);
  };
  assert.equal((await crashing(agent, 1, 80)).violation, null);
  assert.equal(found.length, 80);
  return [...new Set(found)].sort();
}

async function sync(files: Files, path: string): Promise<void> {
  await using handle = await files.open(path);
  await handle.sync();
}

/** Replaces a file forever, and fails if it finds that file torn. */
function replacer(flush: boolean): Agent {
  return async (_, { files }) => {
    const found = await files.readFile('/tmp/state').catch(() => null);
    assert.ok(found?.equals(Buffer.alloc(3 * PAGE, found[0] || 1)) ?? true, 'the file is torn');
    for await (const _ of setInterval(13)) {
      const state = Buffer.alloc(3 * PAGE, 1 + 200 * Math.random());
      await files.writeFile('/tmp/draft', state, { flush });
      await files.rename('/tmp/draft', '/tmp/state');
    }
  };
}

test('after crashes, write-then-rename leaves a torn file in most runs without fsync, and never with fsync', async () => {
  let torn = 0;
  for (let seed = 1; seed <= 12; seed += 1) {
    assert.equal((await crashing(replacer(true), seed, 4)).violation, null);
    const { violation } = await crashing(replacer(false), seed, 4);
    if (violation?.message.includes('the file is torn')) torn += 1;
  }
  assert.ok(torn > 6, `${torn} of 12`);
});

test('the same seed loses the same data in a crash, and another seed loses different data', async () => {
  const run = async (seed: number) => {
    const seen: unknown[] = [];
    const agent: Agent = async (_, { files }) => {
      seen.push(await files.mkdtemp('/tmp/x'), await files.readdir('/tmp'));
      await files.appendFile('/tmp/log', Buffer.alloc(5 * PAGE));
      seen.push(await files.stat('/tmp/log'));
    };
    return { hash: (await crashing(agent, seed, 6)).traceHash, seen };
  };
  assert.deepEqual(await run(1), await run(1));
  assert.notDeepEqual((await run(1)).seen, (await run(2)).seen);
});

test('a crash truncates an unsynced append at a page boundary, and keeps synced data', async () => {
  const found = await outcomes(
    async (files, at) => {
      await files.writeFile(`${at}/log`, 'a'.repeat(100), { flush: true });
      await files.appendFile(`${at}/log`, 'b'.repeat(2 * PAGE));
    },
    async (files, at) => /^a{100}b*$/.exec(await files.readFile(`${at}/log`, 'utf8'))?.[0].length,
  );
  assert.deepEqual(found, [100, PAGE, 2 * PAGE, 2 * PAGE + 100]);
});

test('after a crash, each page overwritten without fsync holds either its old or its new content', async () => {
  const found = await outcomes(
    async (files, at) => {
      await files.writeFile(`${at}/f`, 'o'.repeat(2 * PAGE), { flush: true });
      await files.writeFile(`${at}/f`, 'n'.repeat(2 * PAGE), { flag: 'r+' });
    },
    async (files, at) => (await files.readFile(`${at}/f`, 'utf8')).replace(/(.)\1{4095}/g, '$1'),
  );
  assert.deepEqual(found, ['nn', 'no', 'on', 'oo']);
});

test('after a crash, a file rewritten without fsync may be old, new or empty', async () => {
  const found = await outcomes(
    async (files, at) => {
      await files.writeFile(`${at}/f`, 'the old text', { flush: true });
      await files.writeFile(`${at}/f`, 'new');
    },
    (files, at) => files.readFile(`${at}/f`, 'utf8'),
  );
  assert.deepEqual(found, ['', 'new', 'the old text']);
});

test('a crash may lose the most recent renames, unless their directory was synced', async () => {
  const renameTwice = async (files: Files, at: string): Promise<void> => {
    for (const name of ['a', 'b']) await files.writeFile(`${at}/${name}`, '', { flush: true });
    await files.rename(`${at}/a`, `${at}/x`);
    await files.rename(`${at}/b`, `${at}/y`);
  };
  const names = async (files: Files, at: string) => (await files.readdir(at)).join('');
  assert.deepEqual(await outcomes(renameTwice, names), ['ab', 'bx', 'xy']);
  const synced = (files: Files, at: string) => renameTwice(files, at).then(() => sync(files, at));
  assert.deepEqual(await outcomes(synced, names), ['xy']);
});

test('data written more than 30 s before a crash survives without fsync', async () => {
  const names = [...'abcdefgh'];
  const found: string[] = [];
  let starts = 0;
  const agent: Agent = async (_, { files, sleep }) => {
    starts += 1;
    for (const name of names) {
      if (starts === 1) await files.writeFile(name, name);
      else found.push((await files.readFile(name, 'utf8')).charAt(0));
    }
    // Later writes must not put off the earlier ones.
    await sleep(20_000);
    for (const name of names) await files.appendFile(name, 'more');
  };
  await crashing(agent, 1, 1, 31_000_000);
  assert.deepEqual(found, names);
});
