/** Turns the table of a migration's options into flags, and their values back into options. */
import { type Command, Option } from 'commander';
import { MIGRATE_OPTIONS, type OptionRow } from '../actors/options/migrate-options.ts';
import type { MigrateOptions } from '../api.ts';
import { DwcpError } from '../util/errors.ts';
import { isDiskChoice } from '../util/input/name.ts';
import { parseBytes } from '../util/units.ts';
import { parseCutoverEpochMs } from './deadline.ts';

type Parser = (flag: string, text: string, before: unknown) => unknown;

/** By the flag's placeholder. Any other value is passed on as text, which the agent checks. */
const PARSERS: Readonly<Record<string, Parser>> = {
  '<ms>': wholeNumberParser('Give whole milliseconds, such as 300.'),
  '<percent>': wholeNumberParser('Give a whole percentage, such as 60.'),
  '<rate>': (_flag, text) => parseBytes(text),
  '<time>': (_flag, text) => parseCutoverEpochMs(text),
  '<name=choice>': (_flag, text, before = {}) => addDiskChoice(text, before as object),
};

export function flagOf({ flag, help, choices }: OptionRow<unknown>): Option {
  const option = new Option(flag, help);
  const [name = '', placeholder = ''] = flag.split(' ');
  const parse = PARSERS[placeholder];
  if (parse) return option.argParser((text, before) => parse(name, text, before));
  return choices ? option.choices(choices) : option;
}

export function addMigrateFlags(command: Command): Command {
  const { to, ...others } = MIGRATE_OPTIONS;
  command.addOption(flagOf(to).makeOptionMandatory());
  command.option('--check', 'dry run: check both hosts and estimate the duration');
  for (const row of Object.values(others)) {
    command.addOption(flagOf(row));
    if (row.negatedHelp) command.option(row.flag.replace('--', '--no-'), row.negatedHelp);
  }
  return command;
}

export function migrateOptionsOf(command: Command): MigrateOptions {
  const given = Object.entries(MIGRATE_OPTIONS)
    .map(([key, { flag }]) => [key, command.getOptionValue(new Option(flag).attributeName())])
    .filter(([, value]) => value !== undefined);
  const options: MigrateOptions = Object.fromEntries(given);
  const hasPath = Object.values(options.diskChoices ?? {}).some((each) => each.startsWith('/'));
  if (options.overwriteDisks && !hasPath)
    throw diskUsageError('--overwrite needs a destination path given with --disk');
  return options;
}

function wholeNumberParser(hint: string): Parser {
  return (flag, text) => {
    const value = Number(text);
    if (Number.isSafeInteger(value) && value >= 0) return value;
    throw new DwcpError('ERR_DWCP_USAGE', `${flag} cannot be "${text}"`, { hint });
  };
}

function addDiskChoice(text: string, choices: object): object {
  const [, name = '', choice = ''] = /^([^=]+)=(.*)$/s.exec(text) ?? [];
  if (!isDiskChoice(choice)) throw diskUsageError(`--disk cannot be "${text}"`);
  if (Object.hasOwn(choices, name)) throw diskUsageError(`--disk names "${name}" twice`);
  return { ...choices, [name]: choice };
}

function diskUsageError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: 'Use --disk vda=copy, --disk vda=shared or --disk vda=/full/path, once per disk.',
  });
}
