// The reference of commands, made from the same declarations as `dwcp --help`.
import { Command } from 'commander';
import { addConnectionOptions } from '../../dist/src/cli/agent-connection.js';
import { buildProgram } from '../../dist/src/cli/program.js';

const INTRODUCTION = `\`dwcp COMMAND -h\` also prints an example.

- \`--json\` prints one JSON document on stdout, or one per line for streaming commands. Logs and progress go to stderr.
- The exit status is 0 for success, 1 for a [failure](errors.md) and 2 for wrong usage.
- Sizes and rates are bytes, or have a unit: \`512MiB\`, \`200MiB/s\`, \`1Gbit/s\`.
- In options and JSON, \`node\` and \`peer\` mean a host, \`guest\` a VM, \`move\` a migration and \`stoppedMs\` downtime.

Commands marked † talk to a running agent. On its host, they find it through its configuration. From elsewhere, pass the other four options:`;

const CONNECTION = addConnectionOptions(new Command()).options;

/** Returns the paragraphs of the page. */
export function commandsPage() {
  const { commands } = buildProgram();
  const headings = new Set(commands.map((command) => command.helpGroup()));
  return [
    '# Commands',
    INTRODUCTION,
    CONNECTION.map(describeOption).join('\n'),
    ...[...headings].flatMap((heading) => [
      `## ${heading.replace(/:$/, '')}`,
      ...commands.filter((command) => command.helpGroup() === heading).flatMap(describeCommand),
    ]),
  ];
}

function describeCommand(command) {
  if (command.commands.length > 0) {
    const aliases = command
      .aliases()
      .map((alias) => `\`dwcp ${alias}\` is an alias of \`${pathOf(command)}\`.`);
    return [...aliases, ...command.commands.flatMap(describeCommand)];
  }
  const usesAgent = command.options.some(({ long }) => long === '--agent');
  const shared = ['--json', ...(usesAgent ? CONNECTION.map(({ long }) => long) : [])];
  const options = command.options.filter(({ long, hidden }) => !hidden && !shared.includes(long));
  const args = command.registeredArguments.map(describeArgument).join(' ');
  const lead = args === '' ? '' : `\`${command.name()} ${args}\`: `;
  const description = command.description().replace(/^./, (letter) => letter.toUpperCase());
  return [
    `### ${pathOf(command)}`,
    `${lead}${description}.${usesAgent ? '†' : ''}`,
    ...(options.length === 0 ? [] : [options.map(describeOption).join('\n')]),
  ];
}

function pathOf(command) {
  return command.parent === null ? command.name() : `${pathOf(command.parent)} ${command.name()}`;
}

function describeArgument(argument) {
  const name = `${argument.argChoices?.join('|') ?? argument.name()}${argument.variadic ? '...' : ''}`;
  return argument.required ? `<${name}>` : `[${name}]`;
}

function describeOption({
  flags,
  long,
  argChoices,
  description,
  mandatory,
  defaultValue,
  presetArg,
}) {
  const usage = argChoices === undefined ? flags : `${long} ${argChoices.join('|')}`;
  const fallback = defaultValue ?? presetArg;
  const suffix = typeof fallback === 'string' ? ` (default: ${fallback})` : '';
  return `- \`${usage}\`${mandatory ? ' (required)' : ''}: ${description}${suffix}`;
}
