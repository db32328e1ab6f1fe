/** The report for a terminal. The overview comes last, so that it stays on the screen. */

import type { Comparison } from '../../../bench/report/comparison.ts';
import type { Report, Section } from '../../../bench/report/document.ts';
import { PUBLISHED } from '../../../bench/report/published.ts';
import {
  annotations,
  describeEnvironment,
  formatCompact,
  measured,
  OVERVIEW,
  overview,
  publishedLine,
} from '../../../bench/report/wording.ts';
import { formatTable } from '../output.ts';

export function reportText(report: Report, comparison: Comparison | null): string {
  const sections = report.sections.map((section) => sectionLines(section, comparison).join('\n'));
  return [...sections, overviewText(report, comparison)].join('\n\n');
}

export function overviewText(report: Report, comparison: Comparison | null): string {
  const header = OVERVIEW.map((title) => title.toUpperCase());
  return [formatTable(header, overview(report)), ...describeEnvironment(report, comparison)].join(
    '\n',
  );
}

function sectionLines(section: Section, comparison: Comparison | null): readonly string[] {
  const { bench, results, error } = section;
  const line = (label: string, text: string): string => `    ${label.padEnd(8)}${text}`;
  const caseLines = results.flatMap((result) => [
    `  ${result.case}: ${measured(result)}`,
    ...result.peers.map(({ name, median, ratio }) =>
      line('peer', `${name}: ${formatCompact(median)}, ours/theirs ${formatCompact(ratio.median)}`),
    ),
    ...(result.floor
      ? [line('floor', `${result.floor.name}: ${formatCompact(result.floor.value)}`)]
      : []),
    ...annotations(bench, result, comparison).map(({ label, text }) => line(label, text)),
  ]);
  const publishedFigureLines = PUBLISHED.filter((figure) => figure.bench === bench).map(
    (figure) => `  ${publishedLine(figure)}\n${line('source', figure.source)}`,
  );
  return [bench, ...(error === null ? caseLines : [`  FAILED ${error}`]), ...publishedFigureLines];
}
