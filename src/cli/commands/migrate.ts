import { type Command, Option } from 'commander';
import { mismatchErrorOf } from '../../actors/migration/comparison.ts';
import { describeHeldMigration } from '../../agent/hold-text.ts';
import type { MigrateOptions, MigrationProgress, MigrationReceipt } from '../../api.ts';
import { DEFAULT_HOLD_INTERVAL_MS } from '../../ports/migration.ts';
import { TRANSFER_PROFILES } from '../../ports/transfer-profile.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatBytes, parseBytes } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { parseCutoverEpochMs } from '../deadline.ts';
import {
  addDiskOptions,
  type DiskOptions,
  describeDisk,
  parseDiskCopyOptions,
} from '../disk-options.ts';
import { createMigrationDisplay, describeMigrationCheck } from '../migration-display.ts';
import { addCommand, exitCodeOf, type JsonOption, printFailure, printResult } from '../output.ts';

interface MigrateCommandOptions extends ConnectionOptions, DiskOptions {
  readonly to: string;
  readonly check?: true;
  readonly hold?: true;
  readonly cutoverAt?: string;
  readonly holdInterval?: string;
  readonly maxDowntime?: string;
  readonly maxDowntimeCeiling?: string;
  readonly throttle?: string;
  readonly allowPostcopy?: boolean;
  readonly maxBandwidth?: string;
  readonly verify?: string;
  readonly profile?: string;
  readonly sharedRam?: boolean;
  readonly ignoreRules?: true;
}

export function addMigrateCommand(program: Command): void {
  const command = addCommand(
    program,
    'migrate <vm>',
    'live-migrate a running VM to another host',
    'dwcp migrate vm1 --to host-b --max-bandwidth 1Gbit/s --config agent.yaml',
  )
    .requiredOption('--to <node>', 'the destination host')
    .option('--check', 'dry run: check both hosts and estimate the duration')
    .option(
      '--ignore-rules',
      'migrate even if the rules from "dwcp vm set" exclude the destination',
    )
    .option('--hold', 'copy the VM and return; the copy is kept current until "dwcp cutover"')
    .option(
      '--cutover-at <time>',
      'hold until then: 02:00, 45min, a date; waits unless --hold is given',
    )
    .option(
      '--hold-interval <ms>',
      `pause between the rounds of a held migration (default: ${DEFAULT_HOLD_INTERVAL_MS})`,
    )
    .option('--max-downtime <ms>', 'downtime limit in milliseconds (default: 300)')
    .option(
      '--max-downtime-ceiling <ms>',
      'raise the downtime limit up to this if the migration does not converge',
    )
    .option(
      '--throttle <percent>',
      'QEMU: slow the VM by up to this much if the migration does not converge',
    )
    .addOption(postcopyOption())
    .option('--max-bandwidth <rate>', 'such as 100MiB/s; "dwcp limit" changes it while it runs')
    .option(
      '--verify <mode>',
      'compare memory after the switchover (after, the default), during the downtime (strict), or never (off)',
    )
    .option('--shared-ram', 'arrive with shared RAM, so that the next migration is direct, or fail')
    .option(
      '--no-shared-ram',
      'libvirt: arrive without the shared RAM that a domain gets by default',
    )
    .addOption(profileOption());
  addDiskOptions(command);
  addConnectionOptions(command).action(async (vm: string, options: MigrateCommandOptions) => {
    if (options.check) {
      const check = await withAgent(options, (client) =>
        client.checkMove(vm, parseMigrateOptions(options)),
      );
      return printResult(options, { check }, describeMigrationCheck(check));
    }
    warnOfPostcopy(options);
    const requestedOptions = parseMigrateOptions(options);
    const result = await withAgent(options, (client) =>
      withProgress<MigrationProgress | MigrationReceipt>(options, (showProgress) =>
        options.hold
          ? client.hold(vm, requestedOptions, showProgress)
          : client.migrate(vm, requestedOptions, showProgress),
      ),
    );
    if (!('phase' in result)) return printReceipt(result, options);
    const { migrationId } = result;
    const text = `${vm} is held for ${options.to}: ${describeHeldMigration(result)}\nswitch over with: dwcp cutover ${migrationId}`;
    printResult(options, { migrationId, progress: result }, text);
  });
}

/** Shows the progress of `run`: on stderr, or with `--json` as one line for each sample. */
export async function withProgress<T>(
  { json }: JsonOption,
  run: (showProgress: (progress: MigrationProgress) => void) => Promise<T>,
): Promise<T> {
  if (json) return run((progress) => process.stdout.write(`${JSON.stringify({ progress })}\n`));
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
    process.stderr.write(`warning: ${warning}\n`);
  }
  if (mismatchError === null) return printResult(options, { receipt }, describeReceipt(receipt));
  if (!options.json) process.stdout.write(`${describeReceipt(receipt)}\n`);
  printFailure(mismatchError, options.json === true, receipt.guest, { receipt });
  process.exitCode = exitCodeOf(mismatchError);
}

export function profileOption(): Option {
  const text = 'v1 is a benchmark baseline: one stream, whole pages, zstd level 3';
  return new Option('--profile <name>', text).choices([...TRANSFER_PROFILES]);
}

export function postcopyOption(): Option {
  const text =
    'QEMU: as a last resort, switch over before all memory is copied; losing either host then loses the VM';
  return new Option('--allow-postcopy', text);
}

export function warnOfPostcopy({ allowPostcopy }: { readonly allowPostcopy?: boolean }): void {
  if (allowPostcopy !== true) return;
  process.stderr.write(
    'warning: post-copy is allowed. If it is used, losing either host before the last page arrives loses the VM, and memory is not verified.\n',
  );
}

function parseMigrateOptions(options: MigrateCommandOptions): MigrateOptions {
  const { to, maxDowntime, maxDowntimeCeiling, throttle, maxBandwidth, verify } = options;
  const { allowPostcopy } = options;
  if (verify !== undefined && verify !== 'after' && verify !== 'strict' && verify !== 'off') {
    throw new DwcpError('ERR_DWCP_USAGE', `--verify cannot be "${verify}"`, {
      hint: 'Use after, strict or off.',
    });
  }
  const msHint = 'Give whole milliseconds, such as 300.';
  const maxDowntimeMs = parseWholeNumber('--max-downtime', maxDowntime, msHint);
  const maxDowntimeCeilingMs = parseWholeNumber(
    '--max-downtime-ceiling',
    maxDowntimeCeiling,
    msHint,
  );
  const percentHint = 'Give a whole percentage, such as 60.';
  const throttlePercentMax = parseWholeNumber('--throttle', throttle, percentHint);
  const { hold, cutoverAt, holdInterval } = options;
  const holdIntervalMs = parseWholeNumber('--hold-interval', holdInterval, msHint);
  const profile = TRANSFER_PROFILES.find((each) => each === options.profile);
  return {
    to,
    ...parseDiskCopyOptions(options),
    ...(profile === undefined ? {} : { profile }),
    ...(maxDowntime === undefined ? {} : { maxDowntimeMs }),
    ...(maxDowntimeCeiling === undefined ? {} : { maxDowntimeCeilingMs }),
    ...(throttle === undefined ? {} : { throttlePercentMax }),
    ...(allowPostcopy === undefined ? {} : { allowPostcopy }),
    ...(maxBandwidth === undefined ? {} : { maxBandwidth: parseBytes(maxBandwidth) }),
    ...(verify === undefined ? {} : { verify }),
    ...(hold === undefined ? {} : { hold }),
    ...(cutoverAt === undefined ? {} : { cutoverAt: parseCutoverEpochMs(cutoverAt) }),
    ...(holdInterval === undefined ? {} : { holdIntervalMs }),
    ...(options.sharedRam === undefined ? {} : { sharedRam: options.sharedRam }),
    ...(options.ignoreRules && { ignoreRules: true }),
  };
}

function describeInterruptions({ cuts, restarts, heldPages }: MigrationReceipt): string[] {
  if (cuts + restarts === 0) return [];
  const alreadyReceivedPagesText =
    restarts === 0 ? '' : `; ${heldPages} pages were already at the destination`;
  return [
    `resumed after ${cuts} link failures and ${restarts} agent restarts${alreadyReceivedPagesText}`,
  ];
}

function parseWholeNumber(option: string, text: string | undefined, hint: string): number {
  const value = Number(text ?? 0);
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new DwcpError('ERR_DWCP_USAGE', `${option} cannot be "${text}"`, { hint });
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
  if (indexedBytes === 0) return [];
  return [
    `the destination read ${formatBytes(referencedBytes)} of memory from the VM's disks; the source read ${formatBytes(indexedBytes)} to find it`,
  ];
}

function describeTransport({ transport, transportFallback }: MigrationReceipt): readonly string[] {
  if (transportFallback !== null) return [`transport fell back to TCP: ${transportFallback}`];
  return transport === 'rdma' ? ['transport: RDMA'] : [];
}

function describeVerification(receipt: MigrationReceipt): readonly string[] {
  const { verified, unverifiedReason, comparedPages, differentPages } = receipt;
  if (verified === null) return [`not verified (${unverifiedReason ?? 'nothing was compared'})`];
  return [`${comparedPages} pages compared, ${differentPages} differ`];
}

function describeReceipt(receipt: MigrationReceipt): string {
  return [
    `${receipt.guest} moved ${receipt.from} -> ${receipt.to} in ${(receipt.totalMs / 1000).toFixed(2)} s`,
    `${receipt.rounds === 1 ? '1 round' : `${receipt.rounds} rounds`}, downtime ${receipt.stoppedMs.toFixed(1)} ms, ${formatBytes(receipt.wireBytes)} on the wire`,
    ...describeCutover(receipt),
    ...describeDataPath(receipt),
    ...describeDiskReferences(receipt),
    ...describeTransport(receipt),
    ...describeInterruptions(receipt),
    ...receipt.steps.map((step) => `to converge: ${step}`),
    ...describeVerification(receipt),
    ...receipt.disks.map(describeDisk),
    ...receipt.notes,
  ].join('\n');
}
