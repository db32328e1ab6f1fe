/** The cases of one large VM. Each also runs at a tenth of its size, and every migration is verified. */
import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult, PeerResult } from '../document.ts';
import { formatFigure, sideResult } from '../harness.ts';
import type { VmMigration } from '../migration/qemu-run.ts';
import { atMost, median, pairwise } from '../statistics.ts';
import { withAgentLoad } from './hosts.ts';
import {
  type Extent,
  GIB,
  largestDiskBytes,
  MIB,
  migrateByAgents,
  migrateByQemu,
  type SizeLab,
  type StrainedMigration,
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
  readonly direct: StrainedMigration[];
  readonly stream: StrainedMigration[];
  readonly qemu: VmMigration[];
}

const DATA_PATHS = ['direct', 'stream'] as const;

function tenthOf(bytes: number): number {
  return Math.round(bytes / 10 / (2 * MIB)) * 2 * MIB;
}

function nameOf({ sizeBytes, usedBytes }: Extent): string {
  return `${formatBytes(sizeBytes)}, ${formatBytes(usedBytes)} used`;
}

function report<Move extends VmMigration>(
  { onProgress }: SizeLab,
  what: string,
  migration: Move,
): Move {
  onProgress(
    `${what}: ${formatFigure(migration.wholeMs / 1000)} s, downtime ${Math.round(migration.downtimeMs)} ms`,
  );
  return migration;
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
        const migration = await migrateByAgents(lab, { ram }, path);
        runs[path].push(report(lab, `RAM of ${nameOf(ram)}, ${path}`, migration));
      }
      runs.qemu.push(report(lab, `RAM of ${nameOf(ram)}, QEMU`, await migrateByQemu(lab, ram)));
    }
  }
  return all;
}

function comparisonResult(
  name: string,
  unit: string,
  ours: readonly VmMigration[],
  qemu: readonly VmMigration[],
  figure: (migration: VmMigration) => number,
): BenchResult {
  const samples = ours.map(figure);
  return sideResult(name, unit, false, samples, [pairwise(QEMU, samples, qemu.map(figure))]);
}

const strainsOf = (migrations: readonly StrainedMigration[]) =>
  migrations.map(({ strain }) => strain);

export async function measureSparseRam(lab: SizeLab, full: Extent): Promise<BenchResult[]> {
  return (await runRam(lab, full)).flatMap(({ ram, qemu, ...paths }) =>
    DATA_PATHS.map((path) => {
      const migrations = paths[path];
      const name = `sparse-ram: ${nameOf(ram)}, ${path}: downtime`;
      const downtime = comparisonResult(
        name,
        'ms',
        migrations,
        qemu,
        (migration) => migration.downtimeMs,
      );
      const limitMs = Math.max(DOWNTIME_MS_MAX, downtime.peers[0]?.median ?? 0);
      const agentBytes = Math.max(...migrations.map(({ strain }) => strain.agentBytes));
      return withAgentLoad(
        {
          ...downtime,
          details: [
            comparisonResult(
              'total time',
              'ms',
              migrations,
              qemu,
              (migration) => migration.wholeMs,
            ),
          ],
        },
        strainsOf(migrations),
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
    const [migrations, gib] = [paths[path], ram.usedBytes / GIB];
    const details = [
      comparisonResult('downtime', 'ms', migrations, qemu, (migration) => migration.downtimeMs),
      comparisonResult(
        'downtime per used GiB',
        'ms',
        migrations,
        qemu,
        (migration) => migration.downtimeMs / gib,
      ),
    ];
    const name = `full-ram: ${nameOf(ram)}, ${path}: time per GiB`;
    return {
      ...comparisonResult(name, 'ms', migrations, qemu, (migration) => migration.wholeMs / gib),
      details,
    };
  };
  const results = DATA_PATHS.flatMap((path) => {
    const [small, large] = [perGiB(tenth, path), perGiB(full, path)];
    const { ratio } = pairwise('a tenth', large.ours.samples, small.ours.samples);
    const target = atMost('time per GiB over that at a tenth', PER_GIB_RATIO_MAX, ratio.median);
    return [
      withAgentLoad(small, strainsOf(tenth[path])),
      withAgentLoad(large, strainsOf(full[path]), target),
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
  const largest = largestDiskBytes(lab.directory, wanted.sizeBytes);
  const disks = [smallBytes, tenthOf(largest), largest].map((sizeBytes) => ({
    disk: { sizeBytes, usedBytes: wanted.usedBytes },
    moves: [] as StrainedMigration[],
  }));
  const ram = { sizeBytes: 32 * MIB, usedBytes: 0 };
  for (let run = 0; run < lab.runs; run += 1) {
    for (const { disk, moves: migrations } of disks) {
      const migration = await migrateByAgents(lab, { ram, disk }, 'direct');
      migrations.push(report(lab, `disk of ${nameOf(disk)}`, migration));
    }
  }
  return disks.slice(1).map(({ disk, moves: migrations }) => {
    const overSmall = (figure: (migration: StrainedMigration) => number): PeerResult =>
      pairwise(
        `dwcp with a disk of ${formatBytes(smallBytes)}`,
        migrations.map(figure),
        disks[0]?.moves.map(figure) ?? [],
      );
    const time = overSmall((migration) => migration.wholeMs);
    const memory = overSmall((migration) => migration.strain.agentBytes);
    const timesMs = migrations.map((migration) => migration.wholeMs);
    return withAgentLoad(
      {
        ...sideResult(`disk: ${nameOf(disk)}: total time`, 'ms', false, timesMs, [time]),
        details: [
          sideResult(
            'downtime',
            'ms',
            false,
            migrations.map((migration) => migration.downtimeMs),
          ),
        ],
      },
      strainsOf(migrations),
      atMost("time over the small disk's", DISK_RATIO_MAX, time.ratio.median),
      atMost("memory over the small disk's", DISK_RATIO_MAX, memory.ratio.median),
    );
  });
}
