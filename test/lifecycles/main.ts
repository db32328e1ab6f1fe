/** `npm run lives -- --seeds 1..500`: random lives of VMs on real QEMUs, about ten seconds each. */
import { Command, InvalidArgumentError } from 'commander';
import type { LifecycleReport } from './run-lifecycles.ts';

interface Options {
  readonly seeds: readonly number[];
  readonly seconds?: number;
  readonly json?: true;
}

const program = new Command('lives')
  .description('plugs, pauses, snapshots, moves and restarts VMs; each must stay what it should be')
  .option('--seeds <range>', 'such as 1..500, or one', readSeeds, readSeeds('1..20'))
  .option('--seconds <n>', 'begin no life after this long', Number)
  .option('--json', 'one document at the end')
  .exitOverride(({ exitCode }) => process.exit(exitCode === 0 ? 0 : 2))
  .parse();

// Use tmpfs, where fsync is free. No run simulates a host losing power.
process.env['TMPDIR'] ??= '/dev/shm';
// This import moves the program into its own network and temporary directory.
const { runLifecycles } = await import('./run-lifecycles.ts');
const { seeds, seconds = null, json = false } = program.opts<Options>();
const reports = await runLifecycles({
  seeds,
  seconds,
  onReport: (report) => console.error(line(report)),
});
const bad = reports.filter(({ fault }) => fault !== null);
if (json) console.log(JSON.stringify({ ok: bad.length === 0, lived: reports.length, bad }));
else console.log(`lives: ${reports.length} of ${seeds.length} lived, ${bad.length} with a fault`);
process.exit(bad.length === 0 ? 0 : 1);

function line({ seed, fault, story, seconds: lasted }: LifecycleReport): string {
  const time = `${lasted.toFixed(1)} s`;
  if (fault === null) return `seed ${seed}: good, ${story.length} things happened in ${time}`;
  return `seed ${seed}: ${fault}, after ${time}:\n  ${story.join('\n  ')}`;
}

function readSeeds(text: string): readonly number[] {
  const [, first, last = first] = /^(\d+)(?:\.\.(\d+))?$/.exec(text) ?? [];
  const count = Number(last) - Number(first) + 1;
  if (!(count > 0)) throw new InvalidArgumentError('a range is written as 1..500');
  return Array.from({ length: count }, (_, index) => Number(first) + index);
}
