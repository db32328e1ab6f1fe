/** The cases of one large VM. Each also runs at a tenth of its size, and every migration is verified. */
import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult, PeerResult } from '../document.ts';
import { formatFigure, sideResult } from '../harness.ts';
import type { VmMove } from '../migration/qemu-run.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { withStrain } from './hosts.ts';
import {
  type Extent,
  GIB,
  largestDiskBytes,
  MIB,
  migrateByAgents,
  migrateByQemu,
  type SizeLab,
  type StrainedMove,
} from './sparse-vm.ts';

const QEMU = "QEMU's one stream, private RAM, neither encrypted nor verified";
const DOWNTIME_MS_MAX = 300;
const AGENT_MIB_MAX = 400;
const PER_GIB_RATIO_MAX = 1.2;
const DISK_RATIO_MAX = 2;
/** Allows 100 Gbit/s. */
const SERIAL_S_PER_GB_MAX = 0.08;

interface RamRuns {
  readonly ram: Extent;
  readonly direct: StrainedMove[];
  readonly stream: StrainedMove[];
  readonly qemu: VmMove[];
}

const DATA_PATHS = ['direct', 'stream'] as const;

function tenthOf(bytes: number): number {
  return Math.round(bytes / 10 / (2 * MIB)) * 2 * MIB;
}

function nameOf({ sizeBytes, usedBytes }: Extent): string {
  return `${formatBytes(sizeBytes)}, ${formatBytes(usedBytes)} used`;
}

function report<Move extends VmMove>({ onProgress }: SizeLab, what: string, move: Move): Move {
  onProgress(
    `${what}: ${formatFigure(move.wholeMs / 1000)} s, downtime ${Math.round(move.downtimeMs)} ms`,
  );
  return move;
}

/** Resolves with the runs at a tenth and at the full size, which take turns. */
async function runRam(lab: SizeLab, full: Extent): Promise<readonly [RamRuns, RamRuns]> {
  const tenth = { sizeBytes: tenthOf(full.sizeBytes), usedBytes: tenthOf(full.usedBytes) };
  const runsOf = (ram: Extent): RamRuns => ({ ram, direct: [], stream: [], qemu: [] });
  const all = [runsOf(tenth), runsOf(full)] as const;
  for (let run = 0; run < lab.runs; run += 1) {
    for (const runs of all) {
      const { ram } = runs;
      for (const path of DATA_PATHS) {
        const move = await migrateByAgents(lab, { ram }, path);
        runs[path].push(report(lab, `RAM of ${nameOf(ram)}, ${path}`, move));
      }
      runs.qemu.push(report(lab, `RAM of ${nameOf(ram)}, QEMU`, await migrateByQemu(lab, ram)));
    }
  }
  return all;
}

function beside(
  name: string,
  unit: string,
  ours: readonly VmMove[],
  qemu: readonly VmMove[],
  figure: (move: VmMove) => number,
): BenchResult {
  const samples = ours.map(figure);
  return sideResult(name, unit, false, samples, [pairwise(QEMU, samples, qemu.map(figure))]);
}

const strainsOf = (moves: readonly StrainedMove[]) => moves.map(({ strain }) => strain);

export async function measureSparseRam(lab: SizeLab, full: Extent): Promise<BenchResult[]> {
  return (await runRam(lab, full)).flatMap(({ ram, qemu, ...paths }) =>
    DATA_PATHS.map((path) => {
      const moves = paths[path];
      const name = `sparse-ram: ${nameOf(ram)}, ${path}: downtime`;
      const downtime = beside(name, 'ms', moves, qemu, (move) => move.downtimeMs);
      const limitMs = Math.max(DOWNTIME_MS_MAX, downtime.peers[0]?.median ?? 0);
      const agentBytes = Math.max(...moves.map(({ strain }) => strain.agentBytes));
      return withStrain(
        { ...downtime, details: [beside('total time', 'ms', moves, qemu, (move) => move.wholeMs)] },
        strainsOf(moves),
        atMost('downtime, ms', limitMs, downtime.ours.median),
        atMost("an agent's memory, MiB", AGENT_MIB_MAX, agentBytes / MIB),
      );
    }),
  );
}

export async function measureFullRam(lab: SizeLab, sizeBytes: number): Promise<BenchResult[]> {
  const [tenth, full] = await runRam(lab, { sizeBytes, usedBytes: sizeBytes });
  const perGiB = (
    { ram, qemu, ...paths }: RamRuns,
    path: (typeof DATA_PATHS)[number],
  ): BenchResult => {
    const [moves, gib] = [paths[path], ram.usedBytes / GIB];
    const details = [
      beside('downtime', 'ms', moves, qemu, (move) => move.downtimeMs),
      beside('downtime per used GiB', 'ms', moves, qemu, (move) => move.downtimeMs / gib),
    ];
    const name = `full-ram: ${nameOf(ram)}, ${path}: time per GiB`;
    return { ...beside(name, 'ms', moves, qemu, (move) => move.wholeMs / gib), details };
  };
  const results = DATA_PATHS.flatMap((path) => {
    const [small, large] = [perGiB(tenth, path), perGiB(full, path)];
    const { ratio } = pairwise('a tenth', large.ours.samples, small.ours.samples);
    const target = atMost('time per GiB over that at a tenth', PER_GIB_RATIO_MAX, ratio.median);
    return [
      withStrain(small, strainsOf(tenth[path])),
      withStrain(large, strainsOf(full[path]), target),
    ];
  });
  return [...results, serialWork(full)];
}

/**
 * No thread of the direct path touches every byte, so the lock is its serial work. The main thread's
 * time is shown too. It includes heartbeats, progress reports and this benchmark's own probe.
 */
function serialWork({ ram, direct }: RamRuns): BenchResult {
  const perGb = (ms: number): number => ms / 1000 / (ram.usedBytes / 1e9);
  const lock = direct.map(({ strain }) => perGb(strain.lockMs));
  const main = direct.map(({ strain }) => perGb(strain.mainThreadMs));
  return {
    ...sideResult('full-ram: serial work on the direct path, encrypted', 's/GB', false, lock),
    targets: [atMost("time under the engine's lock, s per GB", SERIAL_S_PER_GB_MAX, median(lock))],
    details: [
      sideResult(
        'projected ceiling, not measured',
        'Gbit/s',
        true,
        lock.map((each) => 8 / each),
      ),
      sideResult('the main thread', 's/GB', false, main),
    ],
  };
}

export async function measureDisk(
  lab: SizeLab,
  wanted: Extent,
  smallBytes: number,
): Promise<BenchResult[]> {
  const largest = largestDiskBytes(lab.folder, wanted.sizeBytes);
  const disks = [smallBytes, tenthOf(largest), largest].map((sizeBytes) => ({
    disk: { sizeBytes, usedBytes: wanted.usedBytes },
    moves: [] as StrainedMove[],
  }));
  const ram = { sizeBytes: 32 * MIB, usedBytes: 0 };
  for (let run = 0; run < lab.runs; run += 1) {
    for (const { disk, moves } of disks) {
      const move = await migrateByAgents(lab, { ram, disk }, 'direct');
      moves.push(report(lab, `disk of ${nameOf(disk)}`, move));
    }
  }
  return disks.slice(1).map(({ disk, moves }) => {
    const overSmall = (figure: (move: StrainedMove) => number): PeerResult =>
      pairwise(
        `dwcp with a disk of ${formatBytes(smallBytes)}`,
        moves.map(figure),
        disks[0]?.moves.map(figure) ?? [],
      );
    const time = overSmall((move) => move.wholeMs);
    const memory = overSmall((move) => move.strain.agentBytes);
    const timesMs = moves.map((move) => move.wholeMs);
    return withStrain(
      {
        ...sideResult(`disk: ${nameOf(disk)}: total time`, 'ms', false, timesMs, [time]),
        details: [
          sideResult(
            'downtime',
            'ms',
            false,
            moves.map((move) => move.downtimeMs),
          ),
        ],
      },
      strainsOf(moves),
      atMost("time over the small disk's", DISK_RATIO_MAX, time.ratio.median),
      atMost("memory over the small disk's", DISK_RATIO_MAX, memory.ratio.median),
    );
  });
}
