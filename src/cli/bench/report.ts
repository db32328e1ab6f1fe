/** `dwcp bench report`. Files and names are checked first, since a run takes long. */

import { compare } from '../../../bench/report/comparison.ts';
import { parseReport, type Report } from '../../../bench/report/document.ts';
import { reportHtml } from '../../../bench/report/html.ts';
import { PUBLISHED } from '../../../bench/report/published.ts';
import { runReport } from '../../../bench/report/run.ts';
import { readText, writeText } from '../files.ts';
import { type JsonOption, printResult } from '../output.ts';
import { createBenchDisplay } from './display.ts';
import { overviewText, reportText } from './report-text.ts';

export interface ReportOptions extends JsonOption {
  readonly quick?: true;
  readonly only?: string;
  readonly html?: string;
  readonly compare?: string;
  readonly from?: string;
}

/** Sets exit code 1 when a benchmark failed or a case became worse. A missed target is a result. */
export async function printReport(options: ReportOptions): Promise<void> {
  const { html, from } = options;
  const read = (file: string): Report => parseReport(readText(file), file);
  const baseline = options.compare === undefined ? null : read(options.compare);
  const report = from === undefined ? await runBenchmarks(options) : read(from);
  const comparison = baseline && compare(baseline, report);
  const text = (html === undefined ? reportText : overviewText)(report, comparison);
  printResult(options, { ...report, comparison, notMeasuredHere: PUBLISHED }, text);
  if (html !== undefined) writeText(html, reportHtml(report, comparison));
  const hasFailed = report.sections.some(({ error }) => error !== null);
  const hasRegression = comparison?.changes.some(({ verdict }) => verdict === 'worse');
  if (hasFailed || hasRegression) process.exitCode = 1;
}

async function runBenchmarks({ only, quick, html }: ReportOptions): Promise<Report> {
  const { benches, benchNamed } = await import('../../../bench/registry.ts');
  // `rdma` runs only if it is named, because few machines have the device.
  const names = only?.split(',') ?? [...benches.keys()].filter((name) => name !== 'rdma');
  for (const name of names) benchNamed(name);
  if (html !== undefined) writeText(html, '', 'a');
  const { printLine: onProgress, showProgress: onShare, stop } = createBenchDisplay();
  return runReport([...new Set(names)], { quick: quick === true, onProgress, onShare }).finally(
    stop,
  );
}
