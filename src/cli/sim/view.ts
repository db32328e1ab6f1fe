/** `dwcp sim view`: renders a simulator run as one self-contained HTML file. */
import { basename } from 'node:path';
import type { Command } from 'commander';
import { currentGitCommit } from '../../system/commit.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { writeText } from '../files.ts';
import { addCommand, type JsonOption, printNote, printResult } from '../output.ts';
import { type LoadedReplay, openReplay } from './replay-file.ts';
import { parseCount, parseSeeds } from './seeds.ts';
import { loadSimTools } from './tools.ts';

const TIMELINE_EVENTS_DEFAULT = 100_000;
/** The browser reads the timeline as one string, and JavaScript strings are limited to 512 MiB. */
const TIMELINE_EVENTS_MAX = 500_000;

interface ViewOptions extends JsonOption {
  readonly out?: string;
  readonly seed?: string;
  readonly last?: string;
}

export function addViewCommand(sim: Command): void {
  const example = 'dwcp sim view dwcp-replay-register-7.json';
  addCommand(sim, 'view <file>', 'draw a run as one HTML file; writes FILE.html', example)
    .option('--out <file>', 'output file')
    .option('--seed <n>', 'run this seed; the argument then names a scenario')
    .option(
      '--last <n>',
      `events to keep, counted from the end (default: ${TIMELINE_EVENTS_DEFAULT})`,
    )
    .action(writeTimelinePage);
}

async function writeTimelinePage(file: string, options: ViewOptions): Promise<void> {
  const { seed } = options;
  const eventsMax = parseCount(options.last, TIMELINE_EVENTS_DEFAULT, '--last');
  if (eventsMax > TIMELINE_EVENTS_MAX) {
    throw new DwcpError('ERR_DWCP_USAGE', `--last takes at most ${TIMELINE_EVENTS_MAX} events`, {
      hint: '"dwcp sim shrink" makes a run shorter, "dwcp sim replay --trace" writes every event.',
    });
  }
  printNote(`running ${file} to record its events`);
  using run = await (seed === undefined ? openReplay(file) : recordSeedReplay(file, seed));
  const [command, outputFileStem] =
    seed === undefined
      ? [shell`npx dwcp sim replay ${file}`, file.replace(/\.json$/, '')]
      : [
          shell`npx dwcp sim run ${file} --seed ${seed}`,
          `dwcp-replay-${basename(file, '.js')}-${seed}`,
        ];
  const { tools, scenario, replay } = run;
  const timeline = await tools.inOwnTask(() =>
    tools.recordTimeline(scenario, replay, { command, eventsMax }),
  );
  const page = options.out ?? `${outputFileStem}.html`;
  // Render with this installation's simulator and not with `run.tools`. That may be a temporary
  // copy with an injected bug, which lacks the viewer's static files.
  writeText(page, (await loadSimTools()).timelineHtml(timeline));
  const { events, skippedEvents, sameTrace, violation } = timeline;
  const verdict = violation === null ? 'every check held' : `${violation.checker} violated`;
  const text = `${page}: ${events - skippedEvents} of ${events} events, ${verdict}`;
  printResult(options, { page, events, skippedEvents, sameTrace, violation }, text);
}

async function recordSeedReplay(name: string, seedText: string): Promise<LoadedReplay> {
  const [seed, ...others] = parseSeeds(seedText);
  if (seed === undefined || others.length > 0) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `"dwcp sim view" shows one simulation run, so --seed must be a single number, not "${seedText}"`,
      {
        hint: 'Give one number, such as --seed 7.',
      },
    );
  }
  const tools = await loadSimTools();
  const scenario = await tools.loadScenario(name);
  const run = { seed, configuration: tools.configure(scenario, { seed }) };
  const origin = { scenario: name, commit: currentGitCommit() };
  const replay = await tools.inOwnTask(() => tools.recordReplay(scenario, run, origin));
  return { tools, replay, scenario, [Symbol.dispose]: () => {} };
}
