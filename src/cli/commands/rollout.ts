/**
 * `dwcp rollout`: enables a feature flag host by host, and rolls it back if migrations get worse.
 */

import { Argument, type Command, InvalidArgumentError } from 'commander';
import {
  FEATURE_FLAGS,
  type Flag,
  type FlagStatus,
  ROLLOUT_ORDERS,
  type RolloutOrder,
} from '../../ports/rollout.ts';
import { shell } from '../../util/shell.ts';
import { parseDurationMs } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, formatTable, printResult } from '../output.ts';

const SUBCOMMAND_HELP = {
  pause: 'hold the rollout at its current step',
  resume: 'resume a paused step, keeping the measurements so far',
  promote: 'advance to the next step without waiting for measurements',
  abort: 'turn the flag off for new migrations',
  clear: "delete a finished rollout, so that each host's flags file applies again",
} as const;

interface StartOptions extends ConnectionOptions {
  readonly steps?: readonly number[];
  readonly soak?: number;
  readonly minMoves?: number;
  readonly tolerance?: number;
}

export function addRolloutCommands(program: Command): void {
  const rollout = program
    .command('rollout')
    .description('enable a feature flag host by host, and roll back if migrations get worse')
    .addHelpText('after', '\nExample:\n  dwcp rollout start encoding-v3');
  const addSubcommand = (name: string, help: string, argument = '<flag>'): Command => {
    const example = shell`dwcp rollout ${name} encoding-v3`;
    const flag = new Argument(argument, 'the feature flag').choices(FEATURE_FLAGS);
    return addConnectionOptions(addCommand(rollout, name, help, example).addArgument(flag));
  };
  addSubcommand('start', 'start a rollout; hosts outside the first step turn the flag off')
    .option('--steps <list>', 'percentages of hosts (default: 10,50,100)', (list) =>
      list.split(',').map(parseWholeNumber),
    )
    .option('--soak <time>', 'how long each step is observed (default: 1h)', parseDuration)
    .option(
      '--min-moves <n>',
      'migrations needed both with and without the flag (default: 20)',
      parseWholeNumber,
    )
    .option(
      '--tolerance <percent>',
      'how much slower migrations may get (default: 10)',
      parseWholeNumber,
    )
    .action((flag: Flag, options: StartOptions) => {
      const { steps, soak: soakMs, minMoves, tolerance: tolerancePercent } = options;
      const optionEntries = Object.entries({ steps, soakMs, minMoves, tolerancePercent });
      const parameters = Object.fromEntries(
        optionEntries.filter(([, value]) => value !== undefined),
      );
      return runRolloutCommand(flag, options, { type: 'start', flag, terms: parameters });
    });
  addSubcommand(
    'status',
    "show this host's flags, their rollouts and the measurements",
    '[flag]',
  ).action((flag: Flag | undefined, options: ConnectionOptions) =>
    runRolloutCommand(flag, options),
  );
  for (const type of ROLLOUT_ORDERS) {
    addSubcommand(type, SUBCOMMAND_HELP[type]).action((flag: Flag, options: ConnectionOptions) =>
      runRolloutCommand(flag, options, { type, flag }),
    );
  }
}

async function runRolloutCommand(
  flag: Flag | undefined,
  options: ConnectionOptions,
  order?: RolloutOrder,
): Promise<void> {
  const allFlagStatuses = await withAgent(options, (client) => client.rollout(order));
  const flags = allFlagStatuses.filter((each) => flag === undefined || each.flag === flag);
  printResult(options, flags, flags.map(describeFlag).join('\n'));
}

function describeFlag({ flag, value, reason, rollout }: FlagStatus): string {
  const head = `${flag}: ${value ? 'on' : 'off'} here (${reason})`;
  if (rollout === null) return `${head}, no rollout`;
  const { phase, percent, hosts, evidence, decisions } = rollout;
  const rows = decisions.map((each) => [`${each.percent} %`, each.phase, each.by, each.reason]);
  return [
    `${head}, ${phase} at ${percent} %: ${hosts.join(', ') || 'no host'}`,
    ...formatTable(['STEP', 'PHASE', 'BY', 'WHY'], rows).split('\n'),
    ...(evidence === null ? [] : [`so far: ${evidence}`]),
  ].join('\n  ');
}

function parseWholeNumber(text: string): number {
  if (/^\s*\d+%?$/.test(text)) return Number.parseInt(text, 10);
  throw new InvalidArgumentError('Use whole numbers.');
}

function parseDuration(text: string): number {
  const ms = parseDurationMs(text);
  if (ms !== null) return ms;
  throw new InvalidArgumentError('Use a duration such as 90s, 30m, 2h or 1d.');
}
