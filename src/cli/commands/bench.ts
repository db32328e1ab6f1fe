/** `dwcp bench`: benchmarks live in `bench/` and are loaded only when asked for. */
import { type Command, Option } from 'commander';
import { DwcpError } from '../../util/errors.ts';
import type { ReportOptions } from '../bench/report.ts';
import { addCommand, formatTable, printNote, printResult } from '../output.ts';

interface BenchCommandOptions extends ReportOptions {
  readonly set?: readonly string[];
}

export function addBenchCommand(program: Command): void {
  addCommand(
    program,
    'bench <name>',
    'run one benchmark; "bench list" lists them and "bench report" runs them all',
    'dwcp bench raft --quick --json',
  )
    .option('--quick', 'small sizes and few repetitions')
    .option('--set <key=value...>', 'set a parameter of the benchmark, such as size=1GiB')
    .option('--only <names>', 'report: only these benchmarks, comma-separated')
    .option('--html <file>', 'report: write a page with plots')
    .option('--compare <file>', 'report: mark regressions against this earlier --json output')
    .addOption(
      new Option(
        '--from <file>',
        'report: show this earlier --json output instead of measuring',
      ).conflicts(['only', 'quick']),
    )
    .action(async (name: string, options: BenchCommandOptions) => {
      refuseInapplicableOptions(name, options);
      if (name === 'report') {
        const { printReport } = await import('../bench/report.ts');
        return printReport(options);
      }
      const { benches, benchNamed } = await import('../../../bench/registry.ts');
      if (name === 'list') {
        const list = [...benches.values()].map((each) => ({
          name: each.name,
          describe: each.describe,
        }));
        const rows = list.map((each) => [each.name, each.describe]);
        printResult(options, list, formatTable(['NAME', 'MEASURES'], rows));
        return;
      }
      const bench = benchNamed(name);
      const settings = parseSettings(options.set ?? []);
      if (settings.size > 0 && bench.takesSettings !== true) {
        throw new DwcpError('ERR_DWCP_USAGE', `the benchmark "${name}" takes no --set`, {
          hint: 'Run it without --set.',
        });
      }
      const onProgress = (line: string): void => printNote(line);
      const document = await bench.run({ quick: options.quick === true, onProgress, settings });
      printResult(options, document, JSON.stringify(document, null, 2));
      const { verdicts } = await import('../../../bench/harness.ts');
      for (const line of verdicts(document.results)) onProgress(line);
    });
}

function refuseInapplicableOptions(name: string, options: BenchCommandOptions): void {
  const inapplicableOptionNames = name === 'report' ? ['set'] : ['only', 'html', 'compare', 'from'];
  const inapplicableOption = inapplicableOptionNames.find((option) => option in options);
  if (inapplicableOption === undefined) return;
  throw new DwcpError('ERR_DWCP_USAGE', `"bench ${name}" takes no --${inapplicableOption}`, {
    hint: '--set is for a single benchmark, and the other options are for a report: dwcp bench report --only NAME',
  });
}

function parseSettings(args: readonly string[]): ReadonlyMap<string, string> {
  return new Map(
    args.map((arg) => {
      const at = arg.indexOf('=');
      if (at < 1)
        throw new DwcpError('ERR_DWCP_USAGE', `--set takes KEY=VALUE, not "${arg}"`, {
          hint: 'Put "=" between the name of the setting and its value.',
        });
      return [arg.slice(0, at), arg.slice(at + 1)];
    }),
  );
}
