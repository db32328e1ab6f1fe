/** The random values of `node:crypto` in a simulation. */
import assert from 'node:assert/strict';
import nodeCrypto, { randomBytes, randomFill, randomFillSync, randomInt } from 'node:crypto';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { runToEnd, violationOf } from './agents.ts';

const warnings: string[] = [];
process.emitWarning = (message, options) =>
  void warnings.push(`${(options as { code: string }).code}: ${message}`);

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

async function valuesOf(draw: () => unknown, seed: number): Promise<unknown[]> {
  const values: unknown[] = [];
  const agent = async (): Promise<unknown> => values.push(await draw());
  assert.equal(await violationOf(agent, { hosts: 2, seed }), null);
  return values;
}

test('the first use of seeded crypto randomness emits one warning that names the caller', async () => {
  await runToEnd(() => Math.random());
  assert.equal(warnings.length, 0);
  for (const seed of [1, 2]) await valuesOf(() => randomBytes(32), seed);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0] ?? '', /^DWCP_SEEDED_RANDOM: .*random\.test.*no real secrets/);
});

test('every node:crypto random function is determined by the seed, and differs between hosts', async () => {
  const draw = async (): Promise<unknown[]> => [
    hex(randomBytes(8)),
    hex(await promisify(randomBytes)(8)),
    hex(randomFillSync(new Uint8Array(8))),
    hex((await promisify(randomFill)(new Uint8Array(8))) as Uint8Array),
    hex(crypto.getRandomValues(new Uint8Array(8))),
    hex(nodeCrypto.getRandomValues(new Uint8Array(8))),
    hex(nodeCrypto.pseudoRandomBytes(8)),
    randomInt(2 ** 47),
    await promisify<number, number, number>(randomInt)(1, 2 ** 47),
  ];
  const values = (await valuesOf(draw, 1)).flat();
  assert.deepEqual((await valuesOf(draw, 1)).flat(), values);
  assert.equal(new Set([...values, ...(await valuesOf(draw, 2)).flat()]).size, 4 * 9);
});

test('randomInt and randomFill respect their ranges, and callbacks are asynchronous', () =>
  runToEnd(async () => {
    const drawn = new Set(Array.from({ length: 100 }, () => randomInt(-2, 1)));
    assert.deepEqual(drawn, new Set([-2, -1, 0]));
    const isFilled = (words: Uint32Array): boolean[] => [...words].map((word) => word !== 0);
    const words = new Uint32Array(5);
    randomFillSync(words.subarray(1), 1, 2);
    assert.deepEqual(isFilled(words), [false, false, true, true, false]);
    let isCalled = false;
    const filling = new Promise<Uint32Array>((resolve) =>
      randomFill(new Uint32Array(3), 1, (_, result) => {
        isCalled = true;
        resolve(result);
      }),
    );
    assert.equal(isCalled, false);
    assert.deepEqual(isFilled(await filling), [false, true, true]);
  }));

test('invalid arguments throw the same errors as in real Node', async () => {
  const bad = 'bad' as never;
  const errors = (): string[] =>
    [
      () => randomBytes(-1),
      () => randomBytes(1, bad),
      () => randomInt(0),
      () => randomInt(3, 3, () => {}),
      () => randomInt(1, 3, bad),
      () => randomInt(0.5),
      () => randomFillSync(bad),
      () => randomFillSync(Buffer.alloc(2), 1, 2),
      () => randomFill(Buffer.alloc(2), 3, () => {}),
      () => randomFill(Buffer.alloc(2), 0, 1, bad),
      () => crypto.getRandomValues(new Float32Array(1) as never),
      () => crypto.getRandomValues(new Uint8Array(65_537)),
    ].map((call) => {
      try {
        return `returned ${call()}`;
      } catch (error) {
        return String(error);
      }
    });
  const expected = errors();
  assert.doesNotMatch(expected.join(), /returned/);
  await runToEnd(() => assert.deepEqual(errors(), expected));
});

/** Keeps a pool in the way of nanoid and uuid. */
const POOLING = `
const pool = Buffer.alloc(256);
let used = pool.length;
module.exports = () => {
  if (used + 8 > pool.length) {
    require('node:crypto').randomFillSync(pool);
    used = 0;
  }
  return pool.toString('hex', used, (used += 8));
};`;

function install(name: string): () => string {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-pool-'));
  const directory = join(root, 'node_modules', name);
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'index.cjs'), POOLING);
  const nextId = createRequire(import.meta.url)(join(directory, 'index.cjs'));
  rmSync(root, { recursive: true });
  return nextId;
}

test('the random byte pool of a known library (nanoid) carries no bytes into or out of a run', async () => {
  const nextId = install('nanoid');
  warnings.length = 0;
  nextId();
  const first = await valuesOf(nextId, 1);
  const afterFirst = nextId();
  assert.deepEqual(await valuesOf(nextId, 1), first);
  assert.notEqual(nextId(), afterFirst);
  assert.deepEqual(warnings, []);
});

test("an unknown library's random byte pool causes a warning with its source location", async () => {
  warnings.length = 0;
  await valuesOf(install('other'), 1);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0] ?? '', /^DWCP_RANDOM_POOL: The 256 .*other\/index\.cjs:6/);
});
