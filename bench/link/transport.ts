/**
 * The throughput of one link, between two processes over real sockets. Every byte is verified,
 * written to a region that is prefaulted but not in the CPU cache, and counted by the receiver.
 * After each run both memories are compared.
 */

import { cpus, freemem } from 'node:os';
import { z } from 'zod';
import { keyword } from '../../src/util/input/schemas.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions, Floor } from '../document.ts';
import { benchDocument, type Contender, resultOf, runInTurns, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { atLeast, atMost, summarize } from '../statistics.ts';
import { CONGESTION_CONTROL } from './congestion-control.ts';
import type { Shape } from './transport-end.ts';
import {
  describeRun,
  iperfVersion,
  type Run,
  runBaseline,
  runIperf,
  runOurs,
} from './transport-runs.ts';

const KIB = 2 ** 10;
const MIB = 2 ** 20;
const GIB = 2 ** 30;
/** iperf3's limit on parallel streams. */
const IPERF_STREAMS_MAX = 128;
const STREAMS = [1, 2, 4, 8, 16, 32, 128, 512];
const CHUNKS = [4 * KIB, 64 * KIB, 256 * KIB, MIB, 16 * MIB];
/** With the largest chunks, more streams would need gigabytes of buffers in landing.cc. */
const LARGE_CHUNK_STREAMS_MAX = 32;

const CASES: readonly string[] = ['cold', 'hot', 'grid', 'growth'];
const COLD_BYTES_PER_SEC_MIN = 2.4e9;

export const transportBench: Bench = {
  name: 'transport',
  takesSettings: true,
  describe: 'goodput of one link by streams and chunk size, against landing.cc and iperf3',
  run: async (options) => runTransportBench(options),
};

/** One benchmark case: shape, competitors and repetitions. */
interface Cell {
  readonly name: string;
  readonly shape: Shape;
  readonly iperf: boolean;
  readonly repetitions: number;
  readonly warmups: number;
}

async function runTransportBench(options: BenchRunOptions): Promise<BenchDocument> {
  const { cases } = resolveSettings({ cases: CASES.join() }, options.settings);
  const asked = validateInput(z.array(keyword(CASES)), 'cases', cases.split(','));
  const cells = [mainCell(), hotCell(), ...gridCells()].filter(({ name }) => asked.includes(name));
  const iperf = iperfVersion();
  const floor = memcpyFloor(options.quick ? 16 * MIB : 256 * MIB);
  const results: BenchResult[] = [];
  const medians = new Map<number, number>();
  for (const cell of options.quick ? [quickCell()] : cells) {
    const [goodput, cpu] = await measureCell(cell, iperf, floor, options);
    results.push(goodput, cpu);
    const { streams, chunkBytes, regionBytes } = cell.shape;
    if (chunkBytes === MIB && regionBytes === GRID_REGION_BYTES) {
      medians.set(streams, goodput.ours.median);
    }
  }
  results.push(...scalingResults(medians));
  if (asked.includes('growth')) results.push(await measureGrowth(options));
  return benchDocument('transport', results);
}

const mainShape: Shape = { streams: 8, chunkBytes: MIB, regionBytes: 4 * GIB, passes: 1 };
/** The region exceeds any CPU cache, yet fills quickly enough for a whole grid. */
const GRID_REGION_BYTES = 256 * MIB;

function quickCell(): Cell {
  return {
    name: 'quick',
    shape: { streams: 2, chunkBytes: MIB, regionBytes: 16 * MIB, passes: 2 },
    iperf: true,
    repetitions: 2,
    warmups: 0,
  };
}

function mainCell(): Cell {
  return {
    name: 'cold',
    shape: freemem() > 12 * GIB ? mainShape : { ...mainShape, regionBytes: GIB, passes: 4 },
    iperf: true,
    repetitions: 5,
    warmups: 1,
  };
}

/** The same eight chunks repeat, which shows the rate without cache misses. */
function hotCell(): Cell {
  return {
    name: 'hot',
    shape: { streams: 8, chunkBytes: MIB, regionBytes: 8 * MIB, passes: 256 },
    iperf: false,
    repetitions: 5,
    warmups: 1,
  };
}

function gridCells(): Cell[] {
  const shapes = STREAMS.flatMap((streams) =>
    CHUNKS.map((chunkBytes) => ({
      streams,
      chunkBytes,
      regionBytes: GRID_REGION_BYTES,
      passes: chunkBytes < 64 * KIB ? 1 : 4,
    })),
  );
  return shapes
    .filter(({ streams, chunkBytes }) => chunkBytes <= MIB || streams <= LARGE_CHUNK_STREAMS_MAX)
    .map((shape) => ({
      name: 'grid',
      shape,
      iperf: shape.chunkBytes === MIB && shape.streams <= IPERF_STREAMS_MAX,
      // The targets use the 1 MiB chunk size. The other sizes only show the shape of the curve.
      repetitions: shape.chunkBytes === MIB ? 3 : 2,
      warmups: 0,
    }));
}

async function measureCell(
  cell: Cell,
  iperf: string,
  floor: Floor,
  { onProgress }: BenchRunOptions,
): Promise<[BenchResult, BenchResult]> {
  const { shape } = cell;
  const contenders: Contender<Run>[] = [
    { name: 'dwcp', run: () => runOurs(shape) },
    { name: 'landing.cc', run: () => runBaseline(shape) },
  ];
  if (cell.iperf) {
    const name = `${iperf} -P ${shape.streams} -l 1M -C ${CONGESTION_CONTROL}`;
    contenders.push({ name, run: () => runIperf(shape) });
  }
  const name = `tcp ${cell.name} streams=${shape.streams} chunk=${formatBytes(shape.chunkBytes)}`;
  const what = `${name} region=${formatBytes(shape.regionBytes)} passes=${shape.passes}`;
  const runs = await runInTurns(what, contenders, { ...cell, onProgress }, describeRun);
  const goodput = resultOf(what, 'bytes/s', true, runs, (run) => run.bytesPerSec, floor);
  const target = atLeast('bytes/s', COLD_BYTES_PER_SEC_MIN, goodput.ours.median);
  return [
    { ...goodput, targets: cell.name === 'cold' ? [target] : [] },
    resultOf(`${name}: CPU`, 's/GB', false, runs, (run) => run.cpuSecondsPerGb),
  ];
}

/** Scaling by stream count. The targets check that surplus streams keep most of the best rate. */
function scalingResults(medians: ReadonlyMap<number, number>): BenchResult[] {
  const one = medians.get(1);
  if (one === undefined) return [];
  const best = Math.max(...medians.values());
  const least = new Map([
    [8, 0.7],
    [32, 0.5],
  ]);
  return [...medians].flatMap(([streams, total]) => {
    const ofBest = total / best;
    const target = least.get(streams);
    return [
      sideResult(`tcp streams=${streams}: T(n) / (n x T(1))`, 'ratio', true, [
        total / (streams * one),
      ]),
      {
        ...sideResult(`tcp streams=${streams}: T(n) / best T`, 'ratio', true, [ofBest]),
        targets: target === undefined ? [] : [atLeast('of the best', target, ofBest)],
      },
    ];
  });
}

/** The growth of either end's resident set over a transfer many times larger than staging. */
async function measureGrowth(options: BenchRunOptions): Promise<BenchResult> {
  const shape = options.quick
    ? { ...mainShape, streams: 2, regionBytes: 16 * MIB, passes: 16 }
    : { ...mainShape, regionBytes: GIB, passes: 64 };
  const { grownBytes, bytesPerSec } = await runOurs(shape);
  const passed = formatBytes(shape.regionBytes * shape.passes);
  const name = `tcp resident set growth while ${passed} pass`;
  options.onProgress(`${name}: ${formatBytes(grownBytes)} at ${Math.round(bytesPerSec)} bytes/s`);
  const ours = summarize([Math.max(1, grownBytes)]);
  const targets = options.quick ? [] : [atMost('bytes', 32 * MIB, grownBytes)];
  return { ...sideResult(name, 'bytes', false, ours.samples), targets };
}

/**
 * An upper bound on the rate: the kernel alone copies each byte twice, so no run can beat half the
 * memcpy rate of all cores.
 */
export function memcpyFloor(bytes: number): Floor {
  const source = Buffer.alloc(bytes, 1);
  const target = Buffer.alloc(bytes, 2);
  let best = 0;
  for (let run = 0; run < 5; run += 1) {
    const startedAt = performance.now();
    source.copy(target);
    best = Math.max(best, (bytes * 1000) / (performance.now() - startedAt));
  }
  return { name: 'memcpy x cores / 2', value: (best * cpus().length) / 2 };
}
