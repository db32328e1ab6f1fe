/**
 * Measures the cost and accuracy of the agent's dirty-page trackers. A separate guest process
 * writes pages that the benchmark chooses, so the expected result of each scan is known.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { z } from 'zod';
import { mapGuestMemory } from '../src/hypervisors/memory/memory.ts';
import { NativeMemoryGuest } from '../src/hypervisors/memory/process.ts';
import { memoryGuest } from '../src/hypervisors/memory-guest.ts';
import { createDirtyTracker, createPageSet } from '../src/native.ts';
import type { DirtyScan, DirtyTracker, DirtyTrackingBackend } from '../src/ports/memory.ts';
import { assert } from '../src/util/assert.ts';
import { PAGE_BYTES } from '../src/util/pages.ts';
import { toPromise } from '../src/util/promised.ts';
import { formatBytes } from '../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions } from './document.ts';
import { benchDocument, formatFigure } from './harness.ts';
import { atMost, summarize } from './statistics.ts';

const GIB = 2 ** 30;
/** Header, accounts and ring of the guest come first; its data pages follow. */
const FIRST_DATA_PAGE = 25;
/**
 * The stride is near the golden ratio of the memory size, so that consecutive writes are far apart.
 */
const SCATTER = 0.618;

interface Figures {
  readonly firstScanMs: number;
  readonly idleScanMs: number;
  readonly scatteredScanMs: number;
  readonly fullScanMs: number;
  /** The extra cost of the first write to a protected page over a later write. */
  readonly firstWriteUs: number;
  /** False negatives and false positives, summed over all scans of the run. */
  readonly missedPages: number;
  readonly inventedPages: number;
}

interface Plan {
  readonly memoryBytes: number;
  readonly scatteredPages: number;
  readonly repetitions: number;
}

export const dirtyTrackingBench: Bench = {
  name: 'dirty-tracking',
  describe: 'cost per scan and per first write, and missed pages, of both tracking back-ends',
  run: async (options) => runDirtyTrackingBench(options),
};

async function runDirtyTrackingBench(options: BenchRunOptions): Promise<BenchDocument> {
  const plan = options.quick
    ? { memoryBytes: 32 * 2 ** 20, scatteredPages: 500, repetitions: 1 }
    : { memoryBytes: GIB, scatteredPages: 10_000, repetitions: 5 };
  const backends: readonly DirtyTrackingBackend[] = ['pagemap-scan', 'rehash'];
  const figures = new Map(backends.map((backend) => [backend, [] as Figures[]]));
  for (let run = 0; run < plan.repetitions; run += 1) {
    for (const [backend, samples] of figures) {
      const one = await measure(backend, plan);
      samples.push(one);
      const formattedFigures = Object.entries(one).map(
        ([name, value]) => `${name} ${formatFigure(value)}`,
      );
      options.onProgress(`${backend} run ${run + 1}: ${formattedFigures.join(', ')}`);
    }
  }
  const results = [...figures].flatMap(([backend, samples]) => resultsOf(backend, plan, samples));
  return benchDocument('dirty-tracking', results);
}

async function measure(backend: DirtyTrackingBackend, plan: Plan): Promise<Figures> {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-bench-'));
  const { memoryBytes } = plan;
  const guest = await memoryGuest({ name: 'bench', memoryBytes, zeroShare: 0 }).open({ dataDir });
  try {
    assert(guest instanceof NativeMemoryGuest, 'a memory guest has a process to ask');
    // A paused guest writes only the pages that the benchmark asks for.
    await toPromise<void>((done) => guest.pause(done));
    const region = mapGuestMemory(guest.process);
    const { pid, address } = guest.process;
    const tracker = createDirtyTracker({ backend, pid, address: BigInt(address), region });
    try {
      return await measureTracker(tracker, guest, plan);
    } finally {
      tracker.close();
      region.close();
    }
  } finally {
    await toPromise<void>((done) => guest.kill(done));
    rmSync(dataDir, { recursive: true, force: true });
  }
}

async function measureTracker(
  tracker: DirtyTracker,
  guest: NativeMemoryGuest,
  plan: Plan,
): Promise<Figures> {
  const dataPages = plan.memoryBytes / PAGE_BYTES - FIRST_DATA_PAGE;
  const stride = strideOver(dataPages);
  const found = createPageSet(plan.memoryBytes / PAGE_BYTES);
  let missedPages = 0;
  let inventedPages = 0;
  let start = 0;
  const write = (count: number) => writePages(guest, start, stride, count);
  const scanMs = async (): Promise<number> =>
    (await toPromise<DirtyScan>((done) => tracker.scan(found, 'running', done))).elapsedUs / 1000;
  /** Checks that the scans found exactly the pages of the latest `write`. */
  const check = (count: number): void => {
    let seen = 0;
    for (let turn = 0; turn < count; turn += 1) {
      if (found.has(FIRST_DATA_PAGE + ((start + turn * stride) % dataPages))) seen += 1;
    }
    missedPages += count - seen;
    inventedPages += found.size() - seen;
    found.clear();
    start = (start + count * stride) % dataPages;
  };
  const firstScanMs = await scanMs();
  assert(found.size() === found.pageCount, 'the first scan returns every page');
  found.clear();
  const idleScanMs = await scanMs();
  check(0);
  const protectedNs = await write(plan.scatteredPages);
  const writtenNs = await write(plan.scatteredPages);
  const scatteredScanMs = await scanMs();
  check(plan.scatteredPages);
  await write(dataPages);
  const fullScanMs = await scanMs();
  check(dataPages);
  // Scan concurrently with the writes: a page written while its neighbour is being protected must
  // be found too.
  let isWriting = true;
  const writing = write(dataPages).finally(() => {
    isWriting = false;
  });
  while (isWriting) await scanMs();
  await writing;
  await scanMs();
  check(dataPages);
  const firstWriteUs = (protectedNs - writtenNs) / 1000 / plan.scatteredPages;
  const scans = { firstScanMs, idleScanMs, scatteredScanMs, fullScanMs };
  return { ...scans, firstWriteUs, missedPages, inventedPages };
}

function resultsOf(
  backend: DirtyTrackingBackend,
  plan: Plan,
  samples: readonly Figures[],
): BenchResult[] {
  const size = formatBytes(plan.memoryBytes);
  const sum = (of: (each: Figures) => number) =>
    samples.reduce((total, each) => total + of(each), 0);
  const result = (what: string, unit: string, of: (each: Figures) => number): BenchResult => ({
    case: `${backend} ${size}: ${what}`,
    unit,
    higherIsBetter: false,
    ours: summarize(samples.map(of)),
    peers: [],
    targets: [],
    floor: null,
  });
  const scattered = `scan with ${plan.scatteredPages} scattered pages written`;
  return [
    result('first scan, protects everything', 'ms', (each) => each.firstScanMs),
    result('scan with nothing written', 'ms', (each) => each.idleScanMs),
    {
      ...result(scattered, 'ms', (each) => each.scatteredScanMs),
      targets: [
        atMost(
          'missed pages in all scans',
          0,
          sum((each) => each.missedPages),
        ),
        atMost(
          'pages found but not written',
          0,
          sum((each) => each.inventedPages),
        ),
      ],
    },
    result('scan with every data page written', 'ms', (each) => each.fullScanMs),
    // The rehash backend does not write-protect pages, so a first write has no extra cost to
    // measure.
    ...(backend === 'rehash'
      ? []
      : [result('first write to a protected page', 'us', (each) => each.firstWriteUs)]),
  ];
}

const writtenSchema = z.object({ elapsedNs: z.number().int().nonnegative() });

async function writePages(
  guest: NativeMemoryGuest,
  start: number,
  stride: number,
  count: number,
): Promise<number> {
  const command = `write ${start} ${stride} ${count}`;
  const answer = await toPromise<{ elapsedNs: number }>((done) =>
    guest.control.ask(command, writtenSchema, done),
  );
  return answer.elapsedNs;
}

/** A stride coprime to `count`, so that a walk visits every page once before it repeats. */
function strideOver(count: number): number {
  let stride = Math.floor(count * SCATTER);
  while (greatestCommonDivisor(stride, count) !== 1) stride += 1;
  return stride;
}

function greatestCommonDivisor(left: number, right: number): number {
  return right === 0 ? left : greatestCommonDivisor(right, left % right);
}
