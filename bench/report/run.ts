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
import type { BenchRunOptions } from '../document.ts';
import { machineFacts } from '../harness.ts';
import { parseOutput, type Report, type Section } from './document.ts';
import type { Entry } from './groups.ts';

export async function runReport(
  entries: readonly Entry[],
  options: BenchRunOptions,
): Promise<Report> {
  const { quick, onProgress, onShare } = options;
  const sections: Section[] = [];
  for (const [done, entry] of entries.entries()) {
    onProgress(`[${done + 1}/${entries.length}] ${entry.group}: ${entry.bench}`);
    const section = await runEntry(entry, quick, (line) => onShare?.(line, done / entries.length));
    if (section.error !== null) onProgress(`${entry.bench} failed: ${section.error}`);
    sections.push(section);
  }
  return { name: 'report', commit: currentGitCommit(), machine: machineFacts(), quick, sections };
}

async function runEntry(
  { group, bench, quickSettings = [] }: Entry,
  quick: boolean,
  onLine: (line: string) => void,
): Promise<Section> {
  const startedMs = performance.now();
  const size = quick ? ['--quick', ...quickSettings.flatMap((arg) => ['--set', arg])] : [];
  const args = [join(checkout, 'bin/dwcp.js'), 'bench', bench, '--json', ...size];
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
  return { group, bench, wallMs, ...(parseOutput(output) ?? crash) };
}
