/**
 * Live migration between two agents, each a process of its own. Downtime is the pause that the guest's
 * own workload saw; a run whose guest did not get the write rate it was asked for does not count.
 */
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { GUEST_KINDS } from '../../src/ports/guest-kinds.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { integerInRange, keyword } from '../../src/util/input/number.ts';
import { listOf, validateInput } from '../../src/util/input/validator.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchResult, BenchRunOptions, Target } from '../document.ts';
import { benchDocument, formatFigure, sideResult, verdicts } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { assertAboveFloor, atLeast, atMost, median, summarize } from '../statistics.ts';
import { type Floors, measureFloors } from './floors.ts';
import {
  isStarved,
  type MemoryCell,
  type MemoryMigration,
  migrateMemoryGuest,
  withCluster,
} from './memory.ts';
import { qemuResults, type VmSettings } from './qemu.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
/** The target for total time over ideal transfer time. The margin covers rounds, set-up and the switch. */
const TOTAL_SHARE_MAX = 1.3;
/** The most extra runs that replace starved or failed runs. */
const MAKE_UP_RUNS_MAX = 3;
/** On a slow machine cells without a target are repeated no more once this much time has passed. */
const SIDE_CELLS_UNTIL_MS = 6 * 60_000;

const QUICK_VMS = { size: '160MiB', writes: '4MiB/s', fill: '80', runs: '1' };
const WHOLE_VMS = {
  size: '512MiB,4GiB,16GiB',
  writes: '20MiB/s,200MiB/s,0',
  fill: '80,80,2',
  runs: '5',
};
type VmSetting = keyof typeof WHOLE_VMS | 'pages' | 'links';

interface PlannedCell extends MemoryCell {
  readonly repetitions: number;
  /** Null where no target was set. */
  readonly downtimeMsMax: number | null;
}

interface CellRuns {
  readonly cell: PlannedCell;
  readonly counted: { readonly migration: MemoryMigration; readonly floors: Floors }[];
  starved: number;
  readonly errors: DwcpError[];
}

export const migrationBench: Bench = {
  name: 'migration',
  takesSettings: true,
  describe: 'live moves of a memory guest by size and write rate, and of a VM against QEMU itself',
  run: async (options) => runMigrationBench(options),
};

async function runMigrationBench(options: BenchRunOptions): Promise<BenchDocument> {
  const defaults = {
    guests: 'memory,qemu',
    links: 'gigabit,loopback',
    pages: 'small',
    ...(options.quick ? QUICK_VMS : WHOLE_VMS),
  };
  const set = resolveSettings(defaults, options.settings);
  const guests = validateInput(listOf(keyword(GUEST_KINDS)), 'guests', set.guests.split(','));
  const vms = plannedVms(set);
  const results = guests.includes('memory') ? await memoryResults(options) : [];
  for (const vm of guests.includes('qemu') ? vms : []) {
    results.push(...(await qemuResults(options, vm)));
  }
  for (const line of verdicts(results)) options.onProgress(line);
  return benchDocument('migration', results);
}

/** Each size is a VM. The last of `writes` and of `fill` also holds for all further sizes. */
function plannedVms(set: Readonly<Record<VmSetting, string>>): readonly VmSettings[] {
  const nth = (list: string, index: number): string => list.split(',', index + 1).at(-1) ?? '';
  return set.size.split(',').map((size, index) => ({
    memoryBytes: parseBytes(size),
    dirtyBytesPerSec: parseBytes(nth(set.writes, index)),
    fillPercent: validateInput(
      integerInRange({ min: 1, max: 90 }),
      'fill',
      Number(nth(set.fill, index)),
    ),
    repetitions: validateInput(integerInRange({ min: 1, max: 100 }), 'runs', Number(set.runs)),
    hasHugePages: validateInput(keyword(['small', 'huge']), 'pages', set.pages) === 'huge',
    links: validateInput(
      listOf(keyword(['gigabit', 'loopback'] as const)),
      'links',
      set.links.split(','),
    ),
  }));
}

async function memoryResults(options: BenchRunOptions): Promise<BenchResult[]> {
  const cells = plannedCells(options.quick);
  const runs = cells.map((cell): CellRuns => ({ cell, counted: [], starved: 0, errors: [] }));
  const floors: Floors[] = [];
  const startedAt = performance.now();
  await withCluster(async (cluster) => {
    let serial = 0;
    const rounds = Math.max(...cells.map((cell) => cell.repetitions)) + MAKE_UP_RUNS_MAX;
    for (let round = 0; round < rounds; round += 1) {
      const isLate = performance.now() - startedAt > SIDE_CELLS_UNTIL_MS;
      const due = runs.filter((each) => isDue(each, round, isLate));
      if (due.length === 0) break;
      const measured = await measureFloors(options.quick ? 16 * MIB : GIB);
      floors.push(measured);
      options.onProgress(`round ${round + 1}: ${describeFloors(measured)}`);
      for (const each of due) {
        serial += 1;
        await runOnce(cluster, `bench-${serial}`, each, measured, options);
      }
    }
  });
  // A cell may fail by outwriting the link, but a failure of every cell is a bug.
  const [error] = runs.flatMap((each) => each.errors);
  if (error !== undefined && runs.every((each) => each.counted.length === 0)) throw error;
  return [...floorResults(floors), ...runs.flatMap(cellResults)];
}

function plannedCells(quick: boolean): PlannedCell[] {
  const none = { downtimeMsMax: null };
  if (quick) {
    return [0, 50 * MIB].map((dirtyBytesPerSec) => ({
      memoryBytes: 64 * MIB,
      dirtyBytesPerSec,
      repetitions: 1,
      ...none,
    }));
  }
  const rates = [0, 50, 200, 500];
  return [
    ...rates.map((rate) => ({
      memoryBytes: GIB,
      dirtyBytesPerSec: rate * MIB,
      ...(rate === 200 ? { repetitions: 5, downtimeMsMax: 60 } : { repetitions: 2, ...none }),
    })),
    ...rates.map((rate) => ({
      memoryBytes: 4 * GIB,
      dirtyBytesPerSec: rate * MIB,
      ...(rate === 200 ? { repetitions: 5, downtimeMsMax: 345 } : { repetitions: 2, ...none }),
    })),
  ];
}

/** Cells are interleaved by rounds. A run that did not count is repeated in a later round. */
function isDue(runs: CellRuns, round: number, isLate: boolean): boolean {
  const { repetitions, downtimeMsMax } = runs.cell;
  if (isLate && round > 0 && downtimeMsMax === null) return false;
  return runs.counted.length < repetitions && round < repetitions + MAKE_UP_RUNS_MAX;
}

async function runOnce(
  cluster: DemoCluster,
  name: string,
  runs: CellRuns,
  floors: Floors,
  options: BenchRunOptions,
): Promise<void> {
  const { cell } = runs;
  const report = (what: string) => options.onProgress(`${cellName(cell)}: ${what}`);
  let migration: MemoryMigration;
  try {
    migration = await migrateMemoryGuest(cluster, name, cell);
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    runs.errors.push(error);
    return report(`failed, does not count: ${error.code} ${error.message}`);
  }
  const starved = isStarved(cell, migration);
  if (starved) runs.starved += 1;
  else runs.counted.push({ migration, floors });
  const { before, during, after } = migration.dirtyBytesPerSec;
  const rates = [before, during, after].map((rate) => formatBytes(rate)).join(', ');
  report(
    `${starved ? 'starved, does not count: ' : ''}downtime ${formatFigure(migration.downtimeMs)} ms, ` +
      `moved in ${formatFigure(migration.untilRunningMs)} ms, compared by ${formatFigure(migration.totalMs)} ms, ` +
      `${migration.rounds} rounds, wrote before, during, after: ${rates}/s`,
  );
}

// ---- the document -------------------------------------------------------------------------------

function cellName(cell: MemoryCell): string {
  return `memory ${formatBytes(cell.memoryBytes)} writes=${formatBytes(cell.dirtyBytesPerSec)}/s`;
}

function cellResults({ cell, counted, starved, errors }: CellRuns): BenchResult[] {
  const name = cellName(cell);
  const figure = (of: (migration: MemoryMigration) => number) =>
    counted.map(({ migration }) => of(migration));
  const limit = cell.downtimeMsMax;
  const enough: Target[] =
    limit === null ? [] : [atLeast('runs that count', cell.repetitions, counted.length)];
  const lost = [
    { what: 'starved runs', count: starved },
    {
      what: `failed runs (${[...new Set(errors.map((each) => each.code))].join(', ')})`,
      count: errors.length,
    },
  ].flatMap(({ what, count }) =>
    count === 0
      ? []
      : [{ ...sideResult(`${name}: ${what}`, 'runs', false, [count]), targets: enough }],
  );
  if (counted.length === 0) return lost;
  const downtime = summarize(figure((migration) => migration.downtimeMs));
  const measured = (what: string, unit: string, of: (migration: MemoryMigration) => number) =>
    sideResult(`${name}: ${what}`, unit, false, figure(of));
  return [
    {
      case: `${name}: downtime`,
      unit: 'ms',
      higherIsBetter: false,
      ours: downtime,
      peers: [],
      floor: null,
      targets: limit === null ? [] : [atMost('median ms', limit, downtime.median), ...enough],
    },
    totalResult(
      `${name}: total until the guest runs at its destination`,
      cell,
      counted,
      'untilRunningMs',
    ),
    totalResult(`${name}: total with comparing and release`, cell, counted, 'totalMs'),
    measured('rounds', 'rounds', (migration) => migration.rounds),
    measured('pages sent', 'bytes', (migration) => migration.rawBytes),
    ...(cell.dirtyBytesPerSec === 0
      ? []
      : (['before', 'during', 'after'] as const).map((when) =>
          measured(
            `written ${when} the move`,
            'bytes/s',
            (migration) => migration.dirtyBytesPerSec[when],
          ),
        )),
    ...lost,
  ];
}

function totalResult(
  name: string,
  cell: PlannedCell,
  counted: CellRuns['counted'],
  field: 'untilRunningMs' | 'totalMs',
): BenchResult {
  const samples = counted.map(({ migration }) => migration[field]);
  const shares = counted.map(({ migration, floors }) => {
    const rate = floors.transportBytesPerSec - migration.dirtyBytesPerSec.during;
    return migration[field] / ((cell.memoryBytes / rate) * 1000);
  });
  const memcpy = Math.max(...counted.map(({ floors }) => floors.memcpyBytesPerSec));
  const floor = { name: 'memcpy of the memory', value: (cell.memoryBytes / memcpy) * 1000 };
  assertAboveFloor(name, samples, false, floor);
  return {
    case: name,
    unit: 'ms',
    higherIsBetter: false,
    ours: summarize(samples),
    peers: [],
    targets:
      cell.downtimeMsMax === null
        ? []
        : [
            atMost(
              'total / (size / (measured transport rate - dirty rate))',
              TOTAL_SHARE_MAX,
              median(shares),
            ),
          ],
    floor,
  };
}

function floorResults(floors: readonly Floors[]): BenchResult[] {
  const all = (of: (each: Floors) => number) => floors.map(of);
  return [
    sideResult(
      'transport rate, 8 streams, 1 MiB chunks, touched memory',
      'bytes/s',
      true,
      all((each) => each.transportBytesPerSec),
    ),
    sideResult(
      'floor: first touch of fresh shared memory',
      's/GiB',
      false,
      all((each) => each.firstTouchSecondsPerGib),
    ),
    sideResult(
      'floor: memcpy',
      'bytes/s',
      true,
      all((each) => each.memcpyBytesPerSec),
    ),
  ];
}

function describeFloors(floors: Floors): string {
  return (
    `transport ${formatBytes(floors.transportBytesPerSec)}/s, ` +
    `first touch ${formatFigure(floors.firstTouchSecondsPerGib)} s/GiB, ` +
    `memcpy ${formatBytes(floors.memcpyBytesPerSec)}/s`
  );
}
