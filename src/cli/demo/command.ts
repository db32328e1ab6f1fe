/** The body of `dwcp demo`: option checks, the run, and the printed result. */
import { freemem } from 'node:os';
import { join } from 'node:path';
import { ELECTION_MS, type MovedDisk } from '../../api.ts';
import {
  type AcceleratorChoice,
  chooseAccelerator,
  describeAccelerator,
  type RequestedAccelerator,
} from '../../lab/accelerator.ts';
import { type DemoCluster, startDemoCluster } from '../../lab/cluster.ts';
import { createDemoDiskArguments } from '../../lab/demo-disk.ts';
import { buildFirmwareGuest } from '../../lab/firmware-guest.ts';
import { fetchDemoQemu, prepareDemoLinuxGuest } from '../../lab/linux-guest.ts';
import { TickWatch } from '../../lab/tick-watch.ts';
import { LINK_MODES } from '../../ports/link-mode.ts';
import { TRANSFER_PROFILES } from '../../ports/transfer-profile.ts';
import { rdmaAddress, rdmaUnavailableReason } from '../../transports/rdma-ability.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { formatBytes, formatRate, parseBytes } from '../../util/units.ts';
import { warnOfPostcopy } from '../commands/migrate.ts';
import { createMigrationDisplay } from '../migration-display.ts';
import { type JsonOption, printNote, printResult } from '../output.ts';
import { type Accusation, LIAR_CLUSTER_OPTIONS, waitForAccusation } from './accusation.ts';
import {
  type DemoNetworkPath,
  LOOPBACK_NETWORK_PATH,
  parseDemoNetworkPath,
  rerunDemoOnWan,
  singleAddressNetworkPath,
} from './demo-path.ts';
import { whyLinuxFailsOnKvm, whyNoKvm } from './kvm-trial.ts';
import type { LibvirtDemo } from './libvirt-demo.ts';
import type { DemoCommandOptions } from './options.ts';
import { type DemoOptions, type DemoResult, runDemo } from './scenario.ts';

export async function runDemoCommand(options: DemoCommandOptions): Promise<void> {
  const report = (line: string) => printNote(line);
  const requestedOptions = parseDemoOptions(options);
  if (options.inside === undefined) warnOfPostcopy(options);
  // The hosts of the libvirt demo make their own network.
  if (requestedOptions.guest === 'libvirt')
    return await runDemoOverNetworkPath(
      libvirtDemoNetworkPath(requestedOptions),
      requestedOptions,
      options,
      report,
    );
  if (requestedOptions.mode === 'internet' && options.inside === undefined) {
    const { size, dirtyRate } = workloadDefaultsOf(requestedOptions);
    if (options.size === undefined)
      report(`internet mode: the VM has ${size}; change that with --size`);
    if (options.dirtyRate === undefined) report(`internet mode: the guest writes ${dirtyRate}`);
    const wanResult = await rerunDemoOnWan();
    if ('exitCode' in wanResult) {
      process.exitCode = wanResult.exitCode;
      return;
    }
    report(`internet mode on loopback, without a WAN: ${wanResult.unavailableReason}`);
  }
  const path =
    options.inside === undefined
      ? localDemoNetworkPath(requestedOptions)
      : parseDemoNetworkPath(options.inside);
  await runDemoOverNetworkPath(path, requestedOptions, options, report);
}

async function runDemoOverNetworkPath(
  path: DemoNetworkPath,
  requestedOptions: RequestedDemoOptions,
  options: JsonOption,
  report: (line: string) => void,
): Promise<void> {
  let cluster: Pick<DemoCluster, 'clients' | 'stop'> | null = null;
  let watch: TickWatch | null = null;
  const interruption = new AbortController();
  const { signal } = interruption;
  // A signal makes the current step fail, and the `finally` below cleans up. The handler stays installed, so that a
  // second signal cannot cut the cleanup short.
  const onSignal = () => {
    interruption.abort();
    void cluster?.stop();
  };
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal);
  const display = createMigrationDisplay();
  try {
    const { guest, memoryBytes, dirtyBytesPerSec } = requestedOptions;
    let guestOptions: object = { memoryBytes, dirtyBytesPerSec };
    // Loopback stands in for a trusted datacenter network, so frames are checksummed but not
    // encrypted.
    const { transport, requireTransport, electionMs, trustsPeers } = requestedOptions;
    const encryption = trustsPeers && requestedOptions.mode === 'datacenter' ? 'off' : 'on';
    let qemuArguments: readonly string[] = [];
    let settings: Readonly<Record<string, unknown>> = {
      // Log errors only, or each agent would warn that encryption is off.
      log: { level: 'error' },
      group: { electionMs, ...(trustsPeers ? {} : { consensus: 'pbft' }) },
      link: { mode: requestedOptions.mode, encryption, transport, requireTransport },
    };
    let accelerator: AcceleratorChoice | null = null;
    if (guest === 'qemu') {
      const qemu = await fetchDemoQemu();
      accelerator = await chooseAccelerator(requestedOptions, {
        firmware: () => whyNoKvm(qemu, signal),
        linux: () => whyLinuxFailsOnKvm(signal),
      });
      signal.throwIfAborted();
      report(`accelerator: ${describeAccelerator(accelerator)}`);
      if (accelerator.system === 'linux')
        qemuArguments = (await prepareDemoLinuxGuest(requestedOptions, accelerator.accel)).args;
      settings = { ...settings, qemu };
    }
    signal.throwIfAborted();
    let localCluster: DemoCluster | null = null;
    let libvirt: LibvirtDemo | null = null;
    if (guest === 'libvirt') {
      const { startLibvirtDemo } = await import('./libvirt-demo.ts');
      const network = requestedOptions.mode === 'internet' ? 'wan' : 'loopback';
      libvirt = await startLibvirtDemo(requestedOptions, { settings, signal, network });
      ({ cluster, watch } = libvirt);
      accelerator = LIBVIRT_DEMO_ACCELERATOR;
      signal.throwIfAborted();
    } else {
      const liarOptions = trustsPeers ? {} : LIAR_CLUSTER_OPTIONS;
      localCluster = await startDemoCluster({ settings, signal, ...path.cluster, ...liarOptions });
      cluster = localCluster;
      if (accelerator?.system === 'firmware') {
        qemuArguments = await buildFirmwareGuest(
          join(localCluster.directory, 'firmware.bin'),
          requestedOptions,
        );
      }
      if (guest === 'qemu') {
        const disks = requestedOptions.disk ? createDemoDiskArguments(localCluster.directory) : [];
        guestOptions = { args: [...qemuArguments, ...disks] };
        watch = new TickWatch(localCluster.dataDirs);
      }
    }
    report(`between the hosts: ${path.describe}`);
    const scenario = {
      ...requestedOptions,
      guestOptions,
      watch,
      report,
      onProgress: display.update,
    };
    const migrationSummary = {
      ...(await runDemo(cluster, { ...scenario, start: libvirt?.start })),
      path: path.describe,
      ...(accelerator ?? NO_ACCELERATOR),
    };
    const document =
      trustsPeers || localCluster === null
        ? migrationSummary
        : { ...migrationSummary, ...(await waitForAccusation(localCluster)) };
    display.stop();
    for (const line of (await libvirt?.listDomainsByHost()) ?? []) report(line);
    printResult(options, document, describeDemo(document, accelerator));
    if (watch?.fault) report(`the guest's serial port: ${watch.fault}`);
    const disks = [...document.disks, ...(document.back?.disks ?? [])];
    const areDisksEqual = disks.every(({ verified }) => verified);
    const isVerified = (document.verified || document.postcopy) && areDisksEqual;
    if (!isVerified || document.workload.invariantHeld === false) process.exitCode = 1;
  } catch (error) {
    if (!signal.aborted) throw error;
    throw new DwcpError('ERR_DWCP_CANCELLED', 'the demo was interrupted', { cause: error });
  } finally {
    display.stop();
    watch?.close();
    await cluster?.stop();
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal);
  }
}

/** The built-in test VM is not a QEMU, so it has no accelerator. */
const NO_ACCELERATOR = { accel: null, system: null, accelReason: null } as const;
const LIBVIRT_DEMO_ACCELERATOR: AcceleratorChoice = {
  accel: 'tcg',
  system: 'linux',
  accelReason: 'the hosts of the libvirt demo have no /dev/kvm',
};

function libvirtDemoNetworkPath({ mode }: RequestedDemoOptions): DemoNetworkPath {
  return mode === 'internet' ? { describe: 'an emulated WAN', cluster: {} } : LOOPBACK_NETWORK_PATH;
}

type RequestedDemoOptions = RequestedAccelerator &
  Pick<
    DemoOptions,
    'guest' | 'mode' | 'profile' | 'memoryBytes' | 'dirtyBytesPerSec' | 'allowPostcopy' | 'disk'
  > & {
    readonly transport: string;
    readonly requireTransport: boolean;
    readonly electionMs: number;
    /** False for `--trust none`, in which the demo runs four hosts and one of them is Byzantine. */
    readonly trustsPeers: boolean;
  };

/** Loopback, or the RDMA device's address when RDMA is requested: loopback has no RDMA device. */
function localDemoNetworkPath({
  transport,
  requireTransport,
}: RequestedDemoOptions): DemoNetworkPath {
  if (transport !== 'rdma') return LOOPBACK_NETWORK_PATH;
  const whyNoRdma = rdmaUnavailableReason();
  const address = whyNoRdma === null ? rdmaAddress() : null;
  if (address !== null) return singleAddressNetworkPath(address);
  if (!requireTransport) return LOOPBACK_NETWORK_PATH;
  throw new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `RDMA is required, but ${whyNoRdma ?? 'no RDMA device has an IPv4 address'}`,
    { hint: 'Run "dwcp doctor", or leave out --require-transport to fall back to TCP.' },
  );
}

/**
 * These defaults keep the demo to a few seconds. A QEMU VM gets a lower dirty rate, because
 * emulation is slow. Internet mode gets the lowest, because a 12 MB/s link would never converge at
 * 16 MiB/s.
 */
const WORKLOAD_DEFAULTS = {
  memory: { size: '128MiB', dirtyRate: '100MiB/s' },
  qemu: { size: '256MiB', dirtyRate: '16MiB/s' },
  libvirt: { size: '256MiB', dirtyRate: '16MiB/s' },
  internet: { size: '256MiB', dirtyRate: '512KiB/s' },
} as const;

function workloadDefaultsOf({ guest, mode }: Pick<RequestedDemoOptions, 'guest' | 'mode'>): {
  readonly size: string;
  readonly dirtyRate: string;
} {
  return WORKLOAD_DEFAULTS[mode === 'internet' ? mode : guest];
}

function parseDemoOptions(options: DemoCommandOptions): RequestedDemoOptions {
  const { guest } = options;
  const mode = LINK_MODES.find((each) => each === options.mode);
  if (guest !== 'memory' && guest !== 'qemu' && guest !== 'libvirt')
    throw invalidOptionError('--guest', guest, 'memory, qemu, libvirt');
  if (guest === 'libvirt' && (options.trust === 'none' || options.transport === 'rdma'))
    throw invalidOptionError(
      '--guest',
      guest,
      'memory or qemu, with --trust none or --transport rdma',
    );
  if (mode === undefined) throw invalidOptionError('--mode', options.mode, LINK_MODES.join(', '));
  const { size, dirtyRate } = { ...workloadDefaultsOf({ guest, mode }), ...options };
  const memoryBytes = parseBytes(size);
  const memoryBytesMin = guest === 'memory' ? 2 ** 20 : 128 * 2 ** 20;
  if (memoryBytes < memoryBytesMin)
    throw invalidOptionError('--size', size, `${formatBytes(memoryBytesMin)} or more`);
  // This machine holds both the source and the destination VM. Outside datacenter mode, a QEMU VM
  // may need one more copy of its pages on each side.
  const memoryBytesMax = freemem() / (guest !== 'memory' && mode !== 'datacenter' ? 4 : 2);
  if (memoryBytes > memoryBytesMax) {
    throw invalidOptionError(
      '--size',
      size,
      `${formatBytes(memoryBytesMax)} or less, given the free memory of this machine`,
    );
  }
  const profile = TRANSFER_PROFILES.find((each) => each === options.profile) ?? 'v3';
  const { allowPostcopy = false, disk = false } = options;
  if (disk && guest === 'memory') throw invalidOptionError('--guest', guest, 'qemu, with --disk');
  if (options.accel !== undefined && guest !== 'qemu') {
    throw invalidOptionError('--guest', guest, 'qemu, with --accel');
  }
  if (disk && allowPostcopy) throw invalidOptionError('--disk', 'with post-copy', 'one of the two');
  if (allowPostcopy && guest !== 'qemu')
    throw invalidOptionError('--guest', guest, 'qemu, with --allow-postcopy');
  const { transport, requireTransport = false } = options;
  if (requireTransport && transport !== 'rdma') {
    throw invalidOptionError('--transport', transport, 'rdma, with --require-transport');
  }
  const electionMs = Number(options.electionMs);
  const { min, max } = ELECTION_MS;
  if (!(Number.isInteger(electionMs) && electionMs >= min && electionMs <= max)) {
    throw invalidOptionError(
      '--election-ms',
      options.electionMs,
      `a whole number from ${min} to ${max}`,
    );
  }
  const dirtyBytesPerSec = parseBytes(dirtyRate);
  const rest = { profile, memoryBytes, dirtyBytesPerSec, allowPostcopy, disk };
  const trustsPeers = options.trust !== 'none';
  const vm = {
    accel: options.accel ?? 'auto',
    prefersLinuxGuest: allowPostcopy || mode !== 'datacenter',
  };
  return { guest, mode, ...rest, ...vm, transport, requireTransport, electionMs, trustsPeers };
}

function invalidOptionError(option: string, value: string, allowed: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `${option} cannot be "${value}"`, {
    hint: `Allowed: ${allowed}.`,
  });
}

function describeVerification({ verified, unverifiedReason, postcopy }: DemoResult): string {
  if (postcopy) return 'no: post-copy cannot be verified';
  if (unverifiedReason !== null) return `unknown: ${unverifiedReason}`;
  return verified ? 'yes, page by page' : 'NO';
}

function describeTransport({ transport, transportFallback }: DemoResult): string {
  const name = transport === 'rdma' ? 'RDMA' : 'TCP';
  return transportFallback === null ? name : `${name}, since ${transportFallback}`;
}

function describeDisk({ name, usedBytes, wireBytes, verified }: MovedDisk): string {
  const compared = verified ? 'every block is equal' : 'NOT EQUAL';
  const verdict = verified === null ? 'not compared' : compared;
  return `disk       ${name}, ${formatBytes(usedBytes)}, ${formatBytes(wireBytes)} sent: ${verdict}`;
}

function describeReturnMigration({
  totalMs,
  wireBytes,
  disks,
}: NonNullable<DemoResult['back']>): string {
  const migrationLine = `and back   ${(totalMs / 1000).toFixed(2)} s, ${formatBytes(wireBytes)} sent`;
  return [migrationLine, ...disks.map(describeDisk)].join('\n');
}

function describeAccusation({ accused, offence, evidence }: Partial<Accusation>): string[] {
  if (accused === undefined || evidence === undefined) return [];
  const check = shell`npx dwcp evidence check ${evidence.file} --ca ${evidence.caFile}`;
  return [`accused    ${accused}, of ${offence}; see: ${check}`];
}

function describeDemo(
  document: DemoResult & { readonly path: string } & Partial<Accusation>,
  accelerator: AcceleratorChoice | null,
): string {
  const { workload, owner, pages } = document;
  const invariantStatusText = { true: 'held', false: 'BROKEN', null: 'unknown' }[
    `${workload.invariantHeld}` as 'true' | 'false' | 'null'
  ];
  return [
    `migrated   ${document.guest} VM of ${formatBytes(document.memoryBytes)}, ${owner.before} -> ${owner.after} (epoch ${owner.epoch})`,
    ...(accelerator === null ? [] : [`accel      ${describeAccelerator(accelerator)}`]),
    `over       ${document.path}, by ${describeTransport(document)}; the link is in mode ${document.mode}`,
    `total      ${(document.totalMs / 1000).toFixed(2)} s, ${document.rounds} rounds, ${formatRate(document.goodputBytesPerSec)}`,
    `downtime   ${document.downtimeMs.toFixed(1)} ms, ${document.guest === 'memory' ? 'seen by the guest' : 'seen at its serial port'}`,
    `sent       ${formatBytes(document.wireBytes)} (pages: ${pages.raw} raw, ${pages.compressed} compressed, ${pages.delta} delta, ${pages.duplicate} duplicate, ${pages.zero} zero)`,
    `workload   ${workload.operationsBefore} -> ${workload.operationsAfter} operations, invariant ${invariantStatusText}`,
    `verified   ${describeVerification(document)}`,
    ...describeAccusation(document),
    ...document.disks.map(describeDisk),
    ...(document.back === null ? [] : [describeReturnMigration(document.back)]),
  ].join('\n');
}
