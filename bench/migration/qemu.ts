import { formatBytes } from '../../src/util/units.ts';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { formatFigure } from '../harness.ts';
import { type RunReport, runLabProcess } from './lab-process.ts';
import { onShapedLink } from './namespaces.ts';
import type { VmLabPlan } from './qemu-lab.ts';
import { type CaseRuns, type Contender, caseResults, cpuSecondsPerGb } from './qemu-results.ts';
import type { VmMigration } from './qemu-run.ts';
import { type BenchVm, benchVm } from './qemu-vm.ts';
import { withVmDirectory } from './vm-directory.ts';

const LINK_BITS_PER_SEC = 1e9;
/** A guest that fills no more than this share stays sparse, and never gets huge pages. */
const SPARSE_PERCENT_MAX = 10;

export interface VmSettings {
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  /** The RAM comes from the host's pool of 2 MiB pages, where a first touch costs little. */
  readonly hasHugePages: boolean;
  /** The share of its memory that the guest fills; the rest stays untouched. */
  readonly fillPercent: number;
  readonly repetitions: number;
  readonly links: readonly ('gigabit' | 'loopback')[];
}

export async function qemuResults(
  options: BenchRunOptions,
  settings: VmSettings,
): Promise<BenchResult[]> {
  return withVmDirectory(async (directory) => {
    const isSparse = settings.fillPercent <= SPARSE_PERCENT_MAX;
    const hasHugePages = settings.hasHugePages && !isSparse;
    const vm = await benchVm(directory, { ...settings, isSparse, hasHugePages });
    const size = formatBytes(settings.memoryBytes) + (hasHugePages ? ' in huge pages' : '');
    const guest = `qemu ${size} fill=${settings.fillPercent}% writes=${formatBytes(settings.dirtyBytesPerSec)}/s`;
    options.onProgress(`${guest}: ready`);
    const contenders = [OURS, OURS_STREAM, ...plannedRivals(options.quick)];
    const common = { vm, directory, options, repetitions: settings.repetitions };
    const gigabit = (): Promise<CaseRuns> =>
      onShapedLink(LINK_BITS_PER_SEC, ({ addresses, enter }) =>
        runCase({
          ...common,
          name: `${guest}, link of 1 Gbit/s`,
          aims: options.quick ? null : { ratiosMax: { totalMs: 1.15 } },
          contenders,
          enterA: enter.a,
          addressA: addresses.a,
          hosts: { addressB: addresses.b, enterB: enter.b, bytesPerSec: LINK_BITS_PER_SEC / 8 },
        }),
      );
    const loopback = (): Promise<CaseRuns> =>
      runCase({
        ...common,
        name: `${guest}, bare loopback`,
        aims: options.quick ? null : loopbackAims(hasHugePages),
        enterA: [],
        addressA: '127.0.0.1',
        contenders: [...contenders, OURS_STRICT, DEVICES],
        hosts: { addressB: '127.0.0.1', enterB: [] },
      });
    const courses: CaseRuns[] = [];
    for (const link of settings.links) {
      const isOutwritten = link === 'gigabit' && settings.dirtyBytesPerSec >= LINK_BITS_PER_SEC / 8;
      if (isOutwritten) options.onProgress(`${guest}: not moved over 1 Gbit/s, which it outwrites`);
      else courses.push(await { gigabit, loopback }[link]());
    }
    return courses.flatMap(caseResults);
  });
}

/**
 * Only preallocated huge pages get a rate target: faulting in a new page costs more than sending
 * it.
 */
function loopbackAims(hasHugePages: boolean): CaseRuns['aims'] {
  const aims = { ratiosMax: { totalMs: 1, cpuSecondsPerGb: 1.2 }, downtimeMsMax: 100 };
  return hasHugePages ? { ...aims, bytesPerSecMin: 2.4e9 } : aims;
}

/** QEMU does not verify memory, so dwcp does not either where the two are compared. */
const OURS: Contender = {
  name: 'dwcp direct, memory not compared',
  plan: { type: 'agents', dataPath: 'direct', verify: 'off' },
};
const OURS_STREAM: Contender = {
  name: "dwcp within QEMU's stream, memory not compared",
  plan: { type: 'agents', dataPath: 'stream', verify: 'off' },
};
const OURS_STRICT: Contender = {
  name: 'dwcp direct, memory compared before the resume',
  plan: { type: 'agents', dataPath: 'direct', verify: 'strict' },
};

const DEVICES: Contender = {
  name: "floor: QEMU's devices alone, both QEMUs on one RAM file",
  plan: { type: 'devices' },
};

function plannedRivals(quick: boolean): Contender[] {
  return (quick ? [0] : [0, 2, 4, 8]).map((channels) => ({
    name: channels === 0 ? 'QEMU plain' : `QEMU multifd ${channels}`,
    plan: { type: 'qemu', channels },
  }));
}

interface CaseOptions extends Omit<CaseRuns, 'migrations'> {
  readonly vm: BenchVm;
  readonly directory: string;
  readonly options: BenchRunOptions;
  readonly enterA: readonly string[];
  readonly addressA: string;
  readonly hosts: VmLabPlan['hosts'];
}

async function runCase(course: CaseOptions): Promise<CaseRuns> {
  const { name, vm, directory, contenders, repetitions, aims, options } = course;
  const { enterA, addressA, hosts } = course;
  const migrations = contenders.map((): (VmMigration | null)[] => []);
  const plan: VmLabPlan = {
    vm,
    directory,
    hosts,
    addressA,
    repetitions,
    contenders: contenders.map((each) => each.plan),
  };
  const script = new URL('./qemu-lab.js', import.meta.url);
  await runLabProcess<RunReport<VmMigration>>({ script, enter: enterA, plan }, (report) => {
    const who = `${name}: ${contenders[report.contender]?.name}`;
    const migration = report.type === 'moved' ? report.migration : null;
    migrations[report.contender]?.push(migration);
    if (report.type === 'failed') return options.onProgress(`${who}: failed: ${report.error}`);
    options.onProgress(
      `${who}: total ${formatFigure(report.migration.totalMs)} ms, ` +
        `downtime ${formatFigure(report.migration.downtimeMs)} ms, ` +
        `${formatBytes(report.migration.wireBytes)} sent, ` +
        `CPU ${formatFigure(cpuSecondsPerGb(report.migration))} s/GB`,
    );
  });
  return { name, repetitions, aims, contenders, migrations };
}
