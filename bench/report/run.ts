/**
 * Runs the benchmarks of a report. Each gets its own process, so that its heap or a crash cannot
 * affect the next.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { currentGitCommit } from '../../src/system/commit.ts';
import { checkout } from '../../src/util/checkout.ts';
import { machineFacts } from '../harness.ts';
import { parseOutput, type Report, type Section } from './document.ts';

export interface ReportRunOptions {
  readonly quick: boolean;
  readonly onProgress: (line: string) => void;
  /** Reports the running benchmark's last line, and the share of the benchmarks that are done. */
  readonly onShare: (line: string, share: number) => void;
}

export async function runReport(
  names: readonly string[],
  options: ReportRunOptions,
): Promise<Report> {
  const { quick, onProgress, onShare } = options;
  const sections: Section[] = [];
  for (const [done, bench] of names.entries()) {
    onProgress(`[${done + 1}/${names.length}] ${bench}`);
    const section = await runSection(bench, quick, (line) => onShare(line, done / names.length));
    if (section.error !== null) onProgress(`${bench} failed: ${section.error}`);
    sections.push(section);
  }
  return { name: 'report', commit: currentGitCommit(), machine: machineFacts(), quick, sections };
}

async function runSection(
  bench: string,
  quick: boolean,
  onLine: (line: string) => void,
): Promise<Section> {
  const startedMs = performance.now();
  const args = [
    join(checkout, 'bin/dwcp.js'),
    'bench',
    bench,
    '--json',
    ...(quick ? ['--quick'] : []),
  ];
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'], env });
  let lastLine = '';
  createInterface(child.stderr).on('line', (line) => {
    lastLine = line;
    onLine(line);
  });
  const [output, [code, signal]] = await Promise.all([text(child.stdout), once(child, 'close')]);
  const crash = { results: [], error: `ended with ${signal ?? code} after: ${lastLine}` };
  const wallMs = Math.round(performance.now() - startedMs);
  return { bench, wallMs, ...(parseOutput(output) ?? crash) };
}
