/**
 * The results of a VM's migrations over one link, compared with QEMU's own migration and with the
 * targets.
 */
import { DwcpError } from '../../src/util/errors.ts';
import type { BenchResult, PeerResult, Target } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atLeast, atMost, median, pairwise, summarize } from '../statistics.ts';
import { totalCpuMs } from './process-meter.ts';
import type { VmContender } from './qemu-lab.ts';
import type { VmMigration } from './qemu-run.ts';

/** The margin by which dwcp's downtime may exceed QEMU's. */
const DOWNTIME_OVER_MS_MAX = 50;

export interface Contender {
  readonly name: string;
  readonly plan: VmContender;
}

export interface CaseRuns {
  readonly name: string;
  readonly repetitions: number;
  /** The targets on this link. Null at quick sizes. */
  readonly aims: {
    /** Ratios of dwcp's figures to those of QEMU's fastest method. */
    readonly ratiosMax: Readonly<Partial<Record<Figure, number>>>;
    readonly downtimeMsMax?: number;
    readonly bytesPerSecMin?: number;
  } | null;
  /** Ours comes first. */
  readonly contenders: readonly Contender[];
  /** Each contender's migrations. A failed one is null. */
  readonly migrations: readonly (VmMigration | null)[][];
}

type Figure = 'totalMs' | 'wholeMs' | 'downtimeMs' | 'agentBytes' | 'cpuSecondsPerGb';

/** Source and destination together: agents, if any, and both QEMUs with the guest in them. */
export function cpuSecondsPerGb({ wholeCpuMs, wireBytes }: VmMigration): number {
  return totalCpuMs(wholeCpuMs) / 1000 / (wireBytes / 1e9);
}

/** The rounds that every contender finished, so that samples stay paired. */
function wholeRuns({ migrations }: CaseRuns): VmMigration[][] {
  const rounds = Math.max(...migrations.map((of) => of.length));
  const whole = Array.from({ length: rounds }, (_, run) => run).filter((run) =>
    migrations.every((of) => (of[run] ?? null) !== null),
  );
  return migrations.map((of) => whole.flatMap((run) => of[run] ?? []));
}

/** Failed moves are reported for every contender. */
function failures({ name, contenders, migrations }: CaseRuns): BenchResult[] {
  return contenders.flatMap((contender, index) => {
    const failed = (migrations[index] ?? []).filter((migration) => migration === null).length;
    if (failed === 0) return [];
    return [sideResult(`${name}: ${contender.name}: failed moves`, 'moves', false, [failed])];
  });
}

export function caseResults(caseRuns: CaseRuns): BenchResult[] {
  const { contenders, aims } = caseRuns;
  const runs = wholeRuns(caseRuns);
  const samples = (index: number, figure: Figure) =>
    (runs[index] ?? []).map((each) =>
      figure === 'cpuSecondsPerGb' ? cpuSecondsPerGb(each) : each[figure],
    );
  const count = runs[0]?.length ?? 0;
  if (count === 0) {
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `${caseRuns.name}: no run was finished by all`);
  }
  const devices = contenders.findIndex(({ plan }) => plan.type === 'devices');
  const peersOf = (figure: Figure): PeerResult[] =>
    contenders.flatMap(({ name }, index) =>
      index === 0 || index === devices
        ? []
        : [pairwise(name, samples(0, figure), samples(index, figure))],
    );
  const result = (what: string, unit: string, figure: Figure): BenchResult => ({
    case: `${caseRuns.name}, memory not compared: ${what}`,
    unit,
    higherIsBetter: false,
    ours: summarize(samples(0, figure)),
    peers: peersOf(figure),
    targets: [],
    floor: null,
  });
  const rivals = contenders.flatMap(({ plan }, index) => (plan.type === 'qemu' ? [index] : []));
  const best = rivals.reduce((one, other) =>
    median(samples(other, 'totalMs')) < median(samples(one, 'totalMs')) ? other : one,
  );
  const bestName = contenders[best]?.name ?? '';
  const judged = (figure: Figure): Target[] => {
    const max = aims?.ratiosMax[figure];
    const { ratio } = pairwise(bestName, samples(0, figure), samples(best, figure));
    return max === undefined
      ? []
      : [atMost(`ratio to the best of QEMU (${bestName})`, max, ratio.median)];
  };
  const enough = aims === null ? [] : [atLeast('runs that count', caseRuns.repetitions, count)];
  const downtimeMs = median(samples(0, 'downtimeMs'));
  const over = downtimeMs - median(samples(best, 'downtimeMs'));
  const rates = (runs[0] ?? []).map(({ wireBytes, totalMs }) => (1000 * wireBytes) / totalMs);
  const { downtimeMsMax, bytesPerSecMin } = aims ?? {};
  return [
    { ...result('total', 'ms', 'totalMs'), targets: [...judged('totalMs'), ...enough] },
    result("total with the destination QEMU's start and the source's end", 'ms', 'wholeMs'),
    {
      ...result('downtime', 'ms', 'downtimeMs'),
      floor:
        devices < 0
          ? null
          : { name: "QEMU's devices alone", value: median(samples(devices, 'downtimeMs')) },
      targets: [
        ...(aims === null ? [] : [atMost(`ms over ${bestName}`, DOWNTIME_OVER_MS_MAX, over)]),
        ...(downtimeMsMax === undefined ? [] : [atMost('median ms', downtimeMsMax, downtimeMs)]),
      ],
    },
    {
      ...result('CPU, guests included', 's/GB', 'cpuSecondsPerGb'),
      targets: judged('cpuSecondsPerGb'),
    },
    {
      ...sideResult(`${caseRuns.name}: bytes sent by the total time`, 'bytes/s', true, rates),
      targets:
        bytesPerSecMin === undefined ? [] : [atLeast('bytes/s', bytesPerSecMin, median(rates))],
    },
    sideResult(
      `${caseRuns.name}: an agent's private memory`,
      'bytes',
      false,
      samples(0, 'agentBytes'),
    ),
    ...failures(caseRuns),
  ];
}
