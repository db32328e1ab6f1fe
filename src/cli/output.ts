/**
 * The output rules of every command: results to stdout, failures to stderr, JSON on request. Names and
 * messages come from users and other hosts, so nothing that is printed may command the terminal.
 */

import type { Command } from 'commander';
import { DwcpError } from '../util/errors.ts';
import { printable, printableJson, printableLines } from '../util/printable.ts';
import { DEFAULT_HINTS_BY_CODE } from './next-steps.ts';

export interface JsonOption {
  readonly json?: true;
}

/**
 * Adds a subcommand with what every dwcp command has: a `--json` option and an example in its help.
 */
export function addCommand(
  parent: Command,
  usage: string,
  description: string,
  example: string,
): Command {
  return parent
    .command(usage)
    .description(description)
    .option('--json', 'print JSON: one document, or one per line for streaming commands')
    .addHelpText('after', `\nExample:\n  ${example}`);
}

export function printResult(options: JsonOption, document: unknown, text: string): void {
  if (options.json) printJson(document);
  else printLine(text);
}

export function printLine(text: string): void {
  process.stdout.write(`${printableLines(text)}\n`);
}

export function printJson(document: unknown): void {
  process.stdout.write(`${printableJson(document)}\n`);
}

/** Progress and warnings go to stderr, where they do not mix with a result. */
export function printNote(text: string): void {
  process.stderr.write(`${printableLines(text)}\n`);
}

export function exitCodeOf(error: unknown): 1 | 2 {
  return error instanceof DwcpError && error.code === 'ERR_DWCP_USAGE' ? 2 : 1;
}

/**
 * Formats an error for people. It adds what low-level code leaves out: the name of the `vm` that
 * the command is about, and a next step.
 */
export function describeFailure({ code, message, hint }: DwcpError, vm: string | null): string {
  const needsVmNamePrefix =
    vm !== null && code !== 'ERR_DWCP_USAGE' && !message.includes(`"${vm}"`);
  const subject = needsVmNamePrefix ? `VM "${vm}": ` : '';
  // An agent of a newer release may send a code that this release does not know.
  const nextStep = hint ?? DEFAULT_HINTS_BY_CODE[code] ?? "See the agent's log.";
  const lines = [`error ${code}: ${subject}${message}`, `  ${nextStep}`];
  return lines.map((line) => `${printableLines(withQuotesOnOneLine(line))}\n`).join('');
}

/** A message may have several lines, but a name that it quotes must not add one. */
function withQuotesOnOneLine(text: string): string {
  return text.replace(/"[^"]*"/g, (quoted) => printable(quoted));
}

/**
 * Prints an error to stderr and, with `--json`, also as a JSON document on stdout. The fields of
 * `result` are added to that document, for a command that failed but still has a result.
 */
export function printFailure(
  error: unknown,
  json: boolean,
  vm: string | null,
  result: object = {},
): void {
  if (!(error instanceof DwcpError)) {
    printNote(`error: ${error instanceof Error ? error.stack : String(error)}`);
    if (json) printErrorDocument('ERR_DWCP_INTERNAL', String(error), null);
    return;
  }
  process.stderr.write(describeFailure(error, vm));
  if (json) printErrorDocument(error.code, error.message, error.hint, result);
}

function printErrorDocument(
  code: string,
  message: string,
  hint: string | null,
  result: object = {},
): void {
  printJson({ ...result, error: { code, message, hint } });
}

/** Formats left-aligned columns separated by two spaces. */
export function formatTable(
  header: readonly string[],
  rows: readonly (readonly string[])[],
): string {
  const printableRows = rows.map((row) => row.map((cell) => printable(cell)));
  const widths = header.map((title, column) =>
    Math.max(title.length, ...printableRows.map((row) => (row[column] ?? '').length)),
  );
  const line = (cells: readonly string[]) =>
    cells
      .map((cell, column) => cell.padEnd(widths[column] ?? 0))
      .join('  ')
      .trimEnd();
  return [header, ...printableRows].map(line).join('\n');
}
