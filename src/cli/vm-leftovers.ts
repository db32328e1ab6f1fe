/** `dwcp vm leftovers`: the files that VMs have left on their former hosts. */

import type { Command } from 'commander';
import type { AdminClient } from '../agent/admin-client.ts';
import type { LeftoverFile, LeftoverReport } from '../ports/leftovers.ts';
import { DwcpError } from '../util/errors.ts';
import { shell } from '../util/shell.ts';
import { formatBytes } from '../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from './agent-connection.ts';
import { addCommand, formatTable, type JsonOption, printResult } from './output.ts';

const KIND_TEXTS: Readonly<Record<LeftoverFile['kind'], string>> = {
  disk: 'old disk',
  partialDisk: 'partial disk',
  state: 'UEFI or TPM state',
};

export function addLeftoversCommand(parent: Command): void {
  const command = addCommand(
    parent,
    'leftovers [vm]',
    'list the disks, UEFI variables and TPM state that VMs have left on former hosts',
    'dwcp vm leftovers web --delete',
  ).option('--delete', "delete that VM's leftovers on all hosts");
  addConnectionOptions(command).action(
    (vm: string | undefined, options: ConnectionOptions & { readonly delete?: true }) =>
      options.delete ? deleteLeftovers(vm, options) : listLeftovers(vm ?? '', options),
  );
}

/** The lines that end another command's text. That command succeeds without them. */
export async function deletedVmLeftoverLines(
  client: AdminClient,
  { json }: JsonOption,
  vm = '',
): Promise<readonly string[]> {
  if (json) return [];
  const answer = await client
    .call('listLeftovers', { vm, onlyDeleted: vm === '' })
    .catch(() => null);
  const files: LeftoverReport['files'] = answer === null ? [] : JSON.parse(answer.json).files;
  if (files.length === 0) return [];
  const command = shell`dwcp vm leftovers ${vm || 'VM'} --delete`;
  return [
    '',
    formatFiles(files, '-'),
    `Former hosts still have these files. To delete them: ${command}`,
  ];
}

async function listLeftovers(vm: string, options: ConnectionOptions): Promise<void> {
  const { json } = await withAgent(options, (client) => client.call('listLeftovers', { vm }));
  printReport(options, JSON.parse(json), '-');
}

async function deleteLeftovers(vm: string | undefined, options: ConnectionOptions): Promise<void> {
  if (!vm) {
    throw new DwcpError('ERR_DWCP_USAGE', '--delete needs the name of a VM', {
      hint: 'See which VMs have leftovers with: dwcp vm leftovers',
    });
  }
  const { json } = await withAgent(options, (client) => client.call('deleteLeftovers', { vm }));
  const report: LeftoverReport = JSON.parse(json);
  printReport(options, report, 'deleted');
  if (report.unanswered.length > 0 || report.files.some(({ keptBecause }) => keptBecause))
    process.exitCode = 1;
}

function printReport(options: JsonOption, report: LeftoverReport, noteUnlessKept: string): void {
  const { files, unanswered } = report;
  const lines = [
    files.length === 0 ? 'no leftovers were found' : formatFiles(files, noteUnlessKept),
    ...unanswered.map(({ host, reason }) => `${host} may have more: ${reason}`),
  ];
  printResult(options, report, lines.join('\n'));
}

function formatFiles(files: LeftoverReport['files'], noteUnlessKept: string): string {
  const rows = files.map(({ vm, host, kind, sizeBytes, file, keptBecause }) => [
    vm,
    host,
    KIND_TEXTS[kind],
    formatBytes(sizeBytes),
    file,
    keptBecause ? `kept: ${keptBecause}` : noteUnlessKept,
  ]);
  return formatTable(['VM', 'HOST', 'LEFTOVER', 'SIZE', 'FILE', 'NOTE'], rows);
}
