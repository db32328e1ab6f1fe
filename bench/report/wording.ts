/** The texts of a report, shared by the terminal and HTML formats. */
import type { BenchResult, Target } from '../document.ts';
import type { Comparison } from './comparison.ts';
import type { Report } from './document.ts';
import type { PublishedFigure } from './published.ts';

const PREFIXES = [
  [1e9, 'G'],
  [1e6, 'M'],
  [1e3, 'k'],
] as const;

/** A line below a case. `label` states the verdict, so that it does not depend on colour alone. */
export interface Annotation {
  readonly label: string;
  readonly text: string;
  readonly tone: 'good' | 'bad' | 'quiet';
}

/** Formats a number with three significant digits, such as `5.31G`. */
export function formatCompact(value: number): string {
  const fitting = PREFIXES.find(([size]) => Math.abs(value) >= Math.max(size, 1e4));
  const [size, prefix] = fitting ?? [1, ''];
  return `${Number((value / size).toPrecision(3))}${prefix}`;
}

export function measured({ ours, unit }: BenchResult): string {
  const { median, min, max, samples } = ours;
  const spread = `${formatCompact(min)} to ${formatCompact(max)}, ${samples.length} runs`;
  return `${formatCompact(median)} ${unit} (${samples.length === 1 ? '1 run' : spread})`;
}

export function annotations(
  bench: string,
  result: BenchResult,
  comparison: Comparison | null,
): readonly Annotation[] {
  const targets = result.targets.map(ofTarget);
  const change = comparison?.changes.find(
    (each) => each.bench === bench && each.case === result.case && each.unit === result.unit,
  );
  if (change === undefined || change.verdict === 'same') return targets;
  const tone = ({ worse: 'bad', better: 'good', unclear: 'quiet' } as const)[change.verdict];
  const label = tone === 'bad' ? 'WORSE' : change.verdict;
  return [
    ...targets,
    { label, tone, text: `${formatCompact(change.before)} ${change.unit} before` },
  ];
}

function ofTarget({ what, target, measured, met }: Target): Annotation {
  const text = `${what}: ${formatCompact(measured)}, target ${formatCompact(target)}`;
  return met ? { label: 'met', tone: 'good', text } : { label: 'MISSED', tone: 'bad', text };
}

export function publishedLine({ product, figure }: PublishedFigure): string {
  return `${product}, not measured here: ${figure}`;
}

export const OVERVIEW: readonly string[] = [
  'benchmark',
  'cases',
  'targets met',
  'missed',
  'seconds',
];

/** A row for each benchmark, in the columns of {@link OVERVIEW}. */
export function overview({ sections }: Report): readonly (readonly string[])[] {
  return sections.map(({ bench, results, error, wallMs }) => {
    const targets = results.flatMap((result) => result.targets);
    const met = targets.filter((target) => target.met).length;
    const counts =
      error === null ? [results.length, met, targets.length - met] : ['FAILED', '', ''];
    return [bench, ...counts, Math.round(wallMs / 1000)].map(String);
  });
}

export function describeEnvironment(
  report: Report,
  comparison: Comparison | null,
): readonly string[] {
  const { cpu, cores, kernel, node = 'version not recorded' } = report.machine;
  const lines = [
    `Commit ${report.commit} on ${cores} cores of ${cpu}, Linux ${kernel}, Node ${node}.`,
  ];
  if (report.quick)
    lines.push('Quick sizes show that each benchmark runs. Targets are set for the full sizes.');
  if (comparison === null) return lines;
  const counts = ['worse', 'better', 'unclear', 'same'].map(
    (label) => `${comparison.changes.filter(({ verdict }) => verdict === label).length} ${label}`,
  );
  lines.push(`Cases beside commit ${comparison.commit}: ${counts.join(', ')}.`);
  if (!comparison.isAlike)
    lines.push('The older report had another machine, another Node or other sizes.');
  return lines;
}
