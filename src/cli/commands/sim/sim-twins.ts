/**
 * `dwcp sim twins`: the Twins test of PBFT. It runs every four-round case with four hosts, one of
 * which is duplicated.
 */
import { availableParallelism } from 'node:os';
import type { Command } from 'commander';
import { addCommand, type JsonOption, printResult } from '../../output.ts';
import { createProgressBar } from '../../progress-bar.ts';
import { parseCount, selectShard } from '../../sim/seeds.ts';
import { loadSimTools } from '../../sim/tools.ts';

interface TwinsCommandOptions extends JsonOption {
  readonly workers?: string;
  readonly shard?: string;
}

export function addTwinsCommand(sim: Command): void {
  const what = 'run the Twins test of PBFT, in which one of four hosts is duplicated';
  addCommand(sim, 'twins', what, 'dwcp sim twins --shard 1/10')
    .option('--workers <n>', 'threads (default: one per core)')
    .option('--shard <i/n>', 'only the i-th of n parts of the cases')
    .action(async (options: TwinsCommandOptions) => {
      const { runTwins, TWINS_PARTS } = await loadSimTools();
      const all = Array.from({ length: TWINS_PARTS }, (_, part) => part);
      const parts = selectShard(options.shard, all);
      const bar = process.stderr.isTTY && options.json !== true ? createProgressBar() : null;
      bar?.start((parts.length / TWINS_PARTS) * 100, 0);
      const summary = await runTwins({
        parts,
        workers: parseCount(options.workers, availableParallelism(), '--workers'),
        onProgress: () => bar?.increment(100 / TWINS_PARTS),
      });
      bar?.stop();
      const { cases, passed, ok, failures } = summary;
      const text = [`${passed} of ${cases} cases passed`, ...failures].join('\n');
      printResult(options, summary, text);
      if (!ok) process.exitCode = 1;
    });
}
