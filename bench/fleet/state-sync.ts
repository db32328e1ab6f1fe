/**
 * Times bulk state from `publish` until every host has stored it durably. All hosts share this
 * machine's CPUs and disk, so chain replication gains nothing here, and the baselines are divided
 * by the number of copies.
 */
import { randomBytes } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { sha256Hex } from '../../src/system/sha256.ts';
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { Child } from '../child.ts';
import type { Bench, BenchResult, BenchRunOptions, Floor } from '../document.ts';
import { benchDocument, measureCase, sideResult } from '../harness.ts';
import { runOurs } from '../link/transport-runs.ts';
import { withHosts } from '../node-processes.ts';
import { resolveSettings } from '../settings.ts';
import { atLeast } from '../statistics.ts';
import { parseCounts } from './counts.ts';
import type { StateHost } from './state-host.ts';

const HOST = new URL('./state-host.js', import.meta.url);
const FULL = { megabytes: '1,10,100', hosts: '3,7', repetitions: '5' };
const QUICK = { megabytes: '2', hosts: '2', repetitions: '1' };
/** The lowest ratio to the rate of hashing and syncing alone, and the case that must reach it. */
const TARGET = { case: '100 MB random to each of 3 hosts', ratio: 0.8 };

interface Case {
  readonly content: 'random' | 'text';
  readonly megabytes: number;
  readonly hosts: number;
  readonly repetitions: number;
}

export const stateSyncBench: Bench = {
  name: 'state-sync',
  describe: 'bulk state to 3 and 7 hosts, verified and durable, beside one copy over the transport',
  takesSettings: true,
  async run(options) {
    const settings = resolveSettings(options.quick ? QUICK : FULL, options.settings);
    const sizes = parseCounts(settings, 'megabytes', 1, 134);
    const [repetitions = 1] = parseCounts(settings, 'repetitions', 1, 1_000);
    const results: BenchResult[] = [];
    for (const hosts of parseCounts(settings, 'hosts', 1, 10)) {
      const cases = sizes.map(
        (megabytes): Case => ({ content: 'random', megabytes, hosts, repetitions }),
      );
      cases.push({ content: 'text', megabytes: Math.max(...sizes), hosts, repetitions });
      await withHosts<StateHost, void>(HOST, 1 + hosts, {}, async (group, directory) => {
        await Promise.all(group.map((host) => host.call('linked')));
        for (const each of cases) results.push(...(await measure(group, directory, each, options)));
      });
    }
    return benchDocument('state-sync', results);
  },
};

async function measure(
  group: readonly Child<StateHost>[],
  directory: string,
  { content, megabytes, hosts, repetitions }: Case,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const name = `${megabytes} MB ${content} to each of ${hosts} hosts`;
  const sizeBytes = megabytes * 1e6;
  const regionBytes = Math.ceil(sizeBytes / PAGE_BYTES) * PAGE_BYTES;
  const shape = { streams: 2, chunkBytes: 2 ** 20, regionBytes, passes: 1 };
  const shares: number[] = [];
  const publish = async (): Promise<number> => {
    const [origin] = group;
    assert(origin !== undefined, 'a group has hosts');
    const { seconds, storedBytes, digest } = await origin.call('publish', content, sizeBytes);
    for (const host of group) {
      assert((await host.call('take', 'host-0')) === digest, 'each host holds what was published');
    }
    shares.push(storedBytes / sizeBytes);
    return sizeBytes / seconds;
  };
  const rate = await measureCase({
    case: name,
    unit: 'bytes/s',
    higherIsBetter: true,
    ours: { name: 'dwcp', run: publish },
    peers: [
      {
        name: `one sealed copy over the transport, memory to memory, / ${hosts}`,
        run: async () => (await runOurs({ ...shape, isEncrypted: true })).bytesPerSec / hosts,
      },
      {
        name: `SHA-256, write and fsync of one copy, no network, / ${hosts + 1}`,
        run: async () => (await storingRate(directory, sizeBytes)) / (hosts + 1),
      },
    ],
    // Text is hashed after LZ4 has shrunk it.
    floor: content === 'random' ? hashingFloor(hosts + 1) : null,
    targets: (_, [, storing]) =>
      name === TARGET.case
        ? [atLeast('ratio to hashing and syncing alone', TARGET.ratio, storing?.ratio.median ?? 0)]
        : [],
    repetitions,
    warmups: quick ? 0 : 1,
    onProgress,
  });
  return content === 'random'
    ? [rate]
    : [rate, sideResult(`${name}: left by LZ4`, 'share', false, shares)];
}

/**
 * An upper bound on the rate: every copy is hashed once, and all cores do nothing else, each at the
 * best measured rate.
 */
function hashingFloor(copies: number): Floor {
  const bytes = randomBytes(2 ** 20);
  const timesMs = Array.from({ length: 50 }, () => {
    const startedMs = performance.now();
    sha256Hex(bytes);
    return performance.now() - startedMs;
  });
  const cores = availableParallelism();
  const bytesPerSec = (1000 * bytes.length) / Math.min(...timesMs);
  return {
    name: `SHA-256 on ${cores} cores / ${copies} copies`,
    value: (bytesPerSec * cores) / copies,
  };
}

/**
 * The rate, in bytes per second, of the work that each host does apart from the transport: hash,
 * write and fsync.
 */
async function storingRate(directory: string, sizeBytes: number): Promise<number> {
  const bytes = randomBytes(sizeBytes);
  const startedMs = performance.now();
  const path = join(directory, sha256Hex(bytes));
  await writeFile(path, bytes, { flush: true });
  const seconds = (performance.now() - startedMs) / 1000;
  await rm(path);
  return sizeBytes / seconds;
}
