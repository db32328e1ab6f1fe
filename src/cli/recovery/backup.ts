/** `dwcp backup`, `dwcp restore` and `dwcp vm confirm`. */
import { existsSync, statSync } from 'node:fs';
import { DwcpError } from '../../util/errors.ts';
import { replaceFile } from '../../util/replace-file.ts';
import { formatCount } from '../../util/units.ts';
import { type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { readText } from '../files.ts';
import { printResult } from '../output.ts';

export async function backUp(file: string, options: ConnectionOptions): Promise<void> {
  const { text, vms, documents, isCurrent } = await withAgent(options, (client) =>
    client.recovery({ type: 'backup' }),
  );
  const otherClustersFile = storeBackup(file, text, isCurrent);
  const staleWarning = isCurrent ? '' : '; there is no quorum, so it may lack the latest changes';
  const savedText = `saved ${formatVmAndDocumentCounts(vms, documents)} in ${file}${staleWarning}`;
  const keptText =
    otherClustersFile &&
    `the earlier one is of another cluster, and was kept as ${otherClustersFile}`;
  printResult(
    options,
    { file, vms, documents, isCurrent, otherClustersFile },
    [savedText, keptText].filter(Boolean).join('\n'),
  );
}

/**
 * Loses no backup that may know more: a newer one, or that of a cluster which is yet to be restored.
 * Returns the name under which it has kept the latter.
 */
export function storeBackup(file: string, text: string, isCurrent: boolean): string | undefined {
  const earlier = existsSync(file) && statSync(file).size > 0 ? readText(file) : null;
  if (earlier !== null && !isCurrent) refuseToReplace(file, text);
  const cluster = clusterOf(earlier ?? '');
  const keptFile = cluster && cluster !== clusterOf(text) ? `${file}.${cluster}` : undefined;
  if (keptFile && earlier) writeBackup(keptFile, earlier);
  writeBackup(file, text);
  return keptFile;
}

/** The cluster's id precedes all VMs and documents. */
function clusterOf(backup: string): string | undefined {
  return /"cluster":\s*"([0-9a-f]*)"/.exec(backup)?.[1];
}

function refuseToReplace(file: string, text: string): never {
  const otherFile = `${file}.no-quorum`;
  writeBackup(otherFile, text);
  const what = `${file} was not replaced: there is no quorum, so this host may lack changes that it has`;
  throw new DwcpError('ERR_DWCP_NO_QUORUM', what, {
    hint: `What this host knows was saved in ${otherFile}. Back up again once there is a quorum.`,
  });
}

export async function restoreBackup(file: string, options: ConnectionOptions): Promise<void> {
  const text = readText(file);
  // Spares the agent the upload of a large file that was named by mistake.
  if (!text.includes('"dwcp backup '))
    throw new DwcpError('ERR_DWCP_CORRUPT', `cannot restore ${file}: it is no backup of dwcp`, {
      hint: 'Nothing was changed. Use a file as "dwcp backup" wrote it.',
    });
  const report = await withAgent(options, (client) => client.recovery({ type: 'restore', text }));
  const { restored, kept, documents, settings } = report;
  const lines = [
    `restored ${formatVmAndDocumentCounts(restored, documents?.restored)}`,
    settings && `restored the settings ${settings.join(', ')}`,
    kept.length > 0 && `left unchanged, because the cluster has them: ${kept.join(', ')}`,
    documents !== undefined &&
      documents.kept.length > 0 &&
      `left ${formatCount(documents.kept.length, 'document')} unchanged that the cluster has already; --json lists the names`,
    restored.length > 0 &&
      'make sure that the VMs run nowhere and that their disks have not moved, then: dwcp vm confirm --all --is-off',
  ];
  printResult(options, report, lines.filter(Boolean).join('\n'));
}

export async function confirmRecoveredVms(
  vms: readonly string[] | null,
  options: ConnectionOptions,
): Promise<void> {
  const confirmed = await withAgent(options, (client) => client.recovery({ type: 'confirm', vms }));
  const text = `confirmed ${formatCount(confirmed.length, 'VM')}; start a VM with: dwcp vm start VM`;
  printResult(options, { confirmed }, confirmed.length > 0 ? text : 'no VM was waiting for that');
}

/** A failure leaves the previous backup whole. Only the owner may read it, as definitions can hold passwords. */
function writeBackup(file: string, text: string): void {
  try {
    replaceFile(file, text, {
      mode: 0o600,
      isDurable: true,
      allowsUnreadableDirectory: true,
      hasOtherWriters: true,
    });
  } catch (cause) {
    const hint = 'Choose a file in a directory that exists and is writable by this user.';
    throw new DwcpError('ERR_DWCP_USAGE', `cannot write ${file}: ${String(cause)}`, {
      cause,
      hint,
    });
  }
}

function formatVmAndDocumentCounts(
  vms: readonly string[],
  documents: readonly string[] | undefined,
): string {
  return documents === undefined
    ? formatCount(vms.length, 'VM')
    : `${formatCount(vms.length, 'VM')} and ${formatCount(documents.length, 'document')}`;
}
