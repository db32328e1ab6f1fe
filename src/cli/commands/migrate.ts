import type { Command } from 'commander';
import { mismatchErrorOf } from '../../actors/migration/comparison.ts';
import { describeHeldMigration } from '../../agent/migration-text.ts';
import type { MigrationProgress, MigrationReceipt, MovedDisk } from '../../api.ts';
import { describeThrottle } from '../../protocols/migration/throttle-meter.ts';
import { formatBytes } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addMigrateFlags, migrateOptionsOf } from '../migrate-flags.ts';
import { createMigrationDisplay, describeMigrationCheck } from '../migration-display.ts';
import {
  addCommand,
  exitCodeOf,
  type JsonOption,
  printFailure,
  printJson,
  printLine,
  printNote,
  printResult,
} from '../output.ts';

interface MigrateCommandOptions extends ConnectionOptions {
  readonly check?: true;
}

export function addMigrateCommand(program: Command): void {
  const command = addCommand(
    program,
    'migrate <vm>',
    'migrate a running or stopped VM to another host',
    'dwcp migrate vm1 --to host-b --max-bandwidth 1Gbit/s',
  );
  addConnectionOptions(addMigrateFlags(command));
  command.action(async (vm: string, options: MigrateCommandOptions) => {
    const requestedOptions = migrateOptionsOf(command);
    if (options.check) {
      const check = await withAgent(options, (client) => client.checkMove(vm, requestedOptions));
      return printResult(options, { check }, describeMigrationCheck(check));
    }
    warnOfPostcopy(requestedOptions);
    const result = await withAgent(options, (client) =>
      withProgress<MigrationProgress | MigrationReceipt>(options, (showProgress) =>
        requestedOptions.hold
          ? client.hold(vm, requestedOptions, showProgress)
          : client.migrate(vm, requestedOptions, showProgress),
      ),
    );
    if (!('phase' in result)) return printReceipt(result, options);
    const { migrationId } = result;
    const text = `${vm} is held for ${requestedOptions.to}: ${describeHeldMigration(result)}\nswitch over with: dwcp cutover ${migrationId}`;
    printResult(options, { migrationId, progress: result }, text);
  });
}

/** Shows the progress of `run`: on stderr, or with `--json` as one line for each sample. */
export async function withProgress<T>(
  { json }: JsonOption,
  run: (showProgress: (progress: MigrationProgress) => void) => Promise<T>,
): Promise<T> {
  if (json) return run((progress) => printJson({ progress }));
  const display = createMigrationDisplay();
  try {
    return await run(display.update);
  } finally {
    display.stop();
  }
}

/**
 * Prints the receipt. If verification found differences, the command fails, and the last `--json`
 * line has both the receipt and the error.
 */
export function printReceipt(receipt: MigrationReceipt, options: JsonOption): void {
  const mismatchError = mismatchErrorOf(receipt);
  for (const warning of options.json ? [] : receipt.warnings) {
    printNote(`warning: ${warning}`);
  }
  if (mismatchError === null) return printResult(options, { receipt }, describeReceipt(receipt));
  if (!options.json) printLine(describeReceipt(receipt));
  printFailure(mismatchError, options.json === true, receipt.guest, { receipt });
  process.exitCode = exitCodeOf(mismatchError);
}

export function warnOfPostcopy({
  allowPostcopy,
}: {
  readonly allowPostcopy?: boolean | undefined;
}): void {
  if (allowPostcopy !== true) return;
  printNote(
    'warning: post-copy is allowed. If it is used, losing either host before the last page arrives loses the VM, and memory is not verified.',
  );
}

function describeInterruptions({ cuts, restarts, heldPages }: MigrationReceipt): string[] {
  if (cuts + restarts === 0) return [];
  const alreadyReceivedPagesText =
    restarts === 0 ? '' : `; ${heldPages} pages were already at the destination`;
  return [
    `resumed after ${cuts} link failures and ${restarts} agent restarts${alreadyReceivedPagesText}`,
  ];
}

function describeDisk({ name, usedBytes, file, wireBytes, verified }: MovedDisk): string {
  const compared = verified ? 'every block is equal' : 'NOT EQUAL';
  const sizes = `${formatBytes(usedBytes)} used, ${formatBytes(wireBytes)} on the wire`;
  return `disk ${name} -> ${file}: ${sizes}, ${verified === null ? 'not compared' : compared}`;
}

function describeMissedLimit({ missedDowntimeLimitMs }: MigrationReceipt): readonly string[] {
  if (missedDowntimeLimitMs === undefined) return [];
  return [
    `the downtime exceeded the limit of ${missedDowntimeLimitMs} ms (the default, unless --max-downtime set it): the final copy or the switchover was slower than predicted, as on an overloaded host`,
  ];
}

function describeCutover({ cutoverMs }: MigrationReceipt): readonly string[] {
  if (cutoverMs === null) return [];
  return [`the cutover took ${cutoverMs.toFixed(0)} ms; the copy was made before it`];
}

function describeDataPath({ memory, memoryReason }: MigrationReceipt): readonly string[] {
  if (memory === 'stream')
    return [`memory was sent through QEMU's migration stream: ${memoryReason}`];
  return memory === 'direct' ? ['memory was sent over the direct path (shared RAM)'] : [];
}

function describeDiskReferences({
  indexedBytes,
  referencedBytes,
}: MigrationReceipt): readonly string[] {
  if (indexedBytes === 0 && referencedBytes === 0) return [];
  const read = `the destination read ${formatBytes(referencedBytes)} of memory from the VM's disks`;
  return [
    indexedBytes === 0 ? read : `${read}; the source read ${formatBytes(indexedBytes)} to find it`,
  ];
}

function describeSharedPages({ sharedBytes }: MigrationReceipt): readonly string[] {
  if (sharedBytes === 0) return [];
  return [
    `the destination copied ${formatBytes(sharedBytes)} of memory from VMs that it had received`,
  ];
}

function describeTransport({ transport, transportFallback }: MigrationReceipt): readonly string[] {
  if (transportFallback !== null) return [`transport fell back to TCP: ${transportFallback}`];
  return transport === 'rdma' ? ['transport: RDMA'] : [];
}

function describeVerification(receipt: MigrationReceipt): readonly string[] {
  const { verified, unverifiedReason, comparedPages, differentPages } = receipt;
  // The line of each file says it.
  if (receipt.isStopped) return [];
  if (verified === null) return [`not verified (${unverifiedReason ?? 'nothing was compared'})`];
  return [`${comparedPages} pages compared, ${differentPages} differ`];
}

function describeRounds({ isStopped, rounds, stoppedMs }: MigrationReceipt): string {
  if (isStopped) return 'it stays stopped';
  return `${rounds === 1 ? '1 round' : `${rounds} rounds`}, downtime ${stoppedMs.toFixed(1)} ms`;
}

function describeReceipt(receipt: MigrationReceipt): string {
  return [
    `${receipt.guest} moved ${receipt.from} -> ${receipt.to} in ${(receipt.totalMs / 1000).toFixed(2)} s`,
    `${describeRounds(receipt)}, ${formatBytes(receipt.wireBytes)} on the wire`,
    ...describeMissedLimit(receipt),
    ...describeCutover(receipt),
    ...describeDataPath(receipt),
    ...describeDiskReferences(receipt),
    ...describeSharedPages(receipt),
    ...describeTransport(receipt),
    ...describeInterruptions(receipt),
    ...receipt.steps.map((step) => `to converge: ${step}`),
    ...describeThrottle(receipt),
    ...describeVerification(receipt),
    ...receipt.disks.map(describeDisk),
    ...receipt.notes,
  ].join('\n');
}
