/** One Linux VM, booted once and saved: every run starts from the same memory. */
import { spawn } from 'node:child_process';
import { closeSync, existsSync, fsyncSync, mkdirSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { kill, readStartTicks } from '../../src/hypervisors/process/control.ts';
import { allPids, commandLine } from '../../src/hypervisors/process/find.ts';
import { AgentOwnedRam } from '../../src/hypervisors/qemu/direct/own-ram.ts';
import {
  launchQemu,
  openQmp,
  qmpArgument,
  type RunningQemu,
} from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { type LinuxGuestOptions, prepareDemoLinuxGuest } from '../../src/lab/linux-guest.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { isMigrationOver } from '../../src/protocols/vmm/status.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

export interface SavedVm {
  readonly qemu: QemuBinary;
  /** The guest's serial port goes to `@SERIAL@`, appended, so that source and destination write one text. */
  readonly args: readonly string[];
  readonly statePath: string;
  readonly memoryBytes: number;
  /** The images that both hosts reach. */
  readonly sharedDisks?: readonly string[];
  /** A qcow2 image that only the source reaches. */
  readonly localDisk?: string;
}

export interface VmHandle {
  readonly running: RunningQemu;
  readonly qmp: Qmp;
  /** Resolves with `performance.now()` when QEMU first resumes the VM. */
  readonly resumed: Promise<number>;
  /** The same for when it first pauses the VM. */
  readonly paused: Promise<number>;
  /** Resolves when QEMU reports the end of a migration, which needs the capability `events`, or exits. */
  readonly migrationEnded: Promise<number>;
}

const MIGRATED_WITHIN_MS = 300_000;
const STARTED_WITHIN_MS = 10_000;
const POLL_MS = 5;
const SERIAL = 'file,id=serial0,path=@SERIAL@,append=on';
/** Lets the meter tell the guest's processors from QEMU's own threads. */
const NAMED_THREADS = ['-name', 'debug-threads=on'];
const SHARED_RAM = /^memory-backend-memfd(.*),share=on/;
/**
 * How many ticks the guest prints before it is saved. By then its memory is filled and its workload
 * is running.
 */
const TICKS_BEFORE_SAVE = 25;

export interface BenchVm extends SavedVm {
  /**
   * If true, the VM is booted for each run instead of restored, and gets private memory when QEMU's
   * stream is used. Saving, loading or sending shared memory would read the untouched pages, which
   * allocates them.
   */
  readonly isSparse?: boolean;
}

/** The Linux guest that writes to its memory and counts on its serial port. */
export async function writerVm(options: LinuxGuestOptions): Promise<Omit<SavedVm, 'statePath'>> {
  const { qemu, args } = await prepareDemoLinuxGuest(options);
  return { qemu, args: withOneSerialFile(args), memoryBytes: options.memoryBytes };
}

export function withOneSerialFile(args: readonly string[]): readonly string[] {
  const serial = args.indexOf('file:@RUN@/serial');
  assert(serial > 0, 'the Linux guest writes its serial port to a file');
  return ['-chardev', SERIAL, ...args.with(serial, 'chardev:serial0')];
}

/** The same VM with ordinary RAM, which QEMU asks the kernel to back with transparent huge pages. */
export function withPrivateRam<Vm extends SavedVm>(vm: Vm): Vm {
  return { ...vm, args: vm.args.map((arg) => arg.replace(SHARED_RAM, 'memory-backend-ram$1')) };
}

/** The same VM with its RAM in an unnamed file in `directory`, aligned so that huge pages can map it. */
export function withRamIn<Vm extends SavedVm>(vm: Vm, directory: string): Vm {
  const backend = `memory-backend-file$1,share=on,align=2M,mem-path=${directory}`;
  return { ...vm, args: vm.args.map((arg) => arg.replace(SHARED_RAM, backend)) };
}

export async function bootAndSave(vm: SavedVm, directory: string): Promise<void> {
  const name = `boot-${vm.memoryBytes}`;
  const watch = new TickWatch([serialDirectoryOf(directory, name)]);
  const { running, qmp } = await launchVm(vm, directory, name, []);
  try {
    await watch.ready();
    const first = watch.report().operations;
    while (watch.report().operations < first + TICKS_BEFORE_SAVE) await delay(POLL_MS);
    await saveVm(qmp, vm.statePath);
  } finally {
    watch.close();
    qmp.close();
    await killVm(running);
  }
}

/** Flushes the file, because its write-back would otherwise disturb the first migrations. */
export async function saveVm(qmp: Qmp, statePath: string): Promise<void> {
  await qmp.ask('stop');
  await qmp.ask('migrate-set-parameters', { 'max-bandwidth': 0 });
  await useFileFormat(qmp, true);
  await qmp.ask('migrate', { uri: `file:${statePath}` });
  await migrated(qmp);
  const fd = openSync(statePath, 'r');
  fsyncSync(fd);
  closeSync(fd);
}

/**
 * The pid of a QEMU of one run, known by its serial file. The search begins with the highest pids,
 * because reading every command line would take milliseconds from a VM that has just resumed.
 */
export function findQemu(directory: string, name: string, otherThan?: number): number | undefined {
  const path = serialPath(directory, name);
  return allPids().findLast(
    (pid) => pid !== otherThan && commandLine(pid).some((arg) => arg.includes(path)),
  );
}

export function serialPath(directory: string, name: string): string {
  return join(serialDirectoryOf(directory, name), 'qemu-guests', 'vm', 'serial');
}

/** The folder in which {@link TickWatch} looks for the serial port of the run. */
export function serialDirectoryOf(directory: string, name: string): string {
  const serialDirectory = join(directory, `serial-${name}`);
  mkdirSync(join(serialDirectory, 'qemu-guests', 'vm'), { recursive: true });
  return serialDirectory;
}

export async function launchVm(
  vm: SavedVm,
  directory: string,
  name: string,
  more: readonly string[],
  enter: readonly string[] = [],
  dataPath: MemoryPath['dataPath'] = 'stream',
): Promise<VmHandle> {
  const serial = serialPath(directory, name.replace(/^dest-/, ''));
  const args = [
    ...vm.args.map((arg) => arg.replaceAll('@SERIAL@', serial)),
    ...NAMED_THREADS,
    ...more,
  ];
  const runDirectory = join(directory, name);
  const running = await (enter.length > 0
    ? launchOn(enter, vm.qemu, args, runDirectory)
    : dataPath === 'direct'
      ? launchWithOwnRam(vm.qemu, new AgentOwnedRam(args, {}), runDirectory)
      : launchQemu(vm.qemu, args, runDirectory));
  const [resumed, paused, ended] = [moment(), moment(), moment()];
  const qmp = await openQmp({
    path: running.qmpPath,
    onEvent: ({ name, data }) => {
      if (name === 'STOP') paused.mark();
      if (name === 'RESUME') resumed.mark();
      if (name === 'MIGRATION' && isMigrationOver({ status: String(data['status']) })) ended.mark();
    },
    onClose: ended.mark,
  });
  return { running, qmp, resumed: resumed.at, paused: paused.at, migrationEnded: ended.at };
}

/** `at` resolves with `performance.now()` at the first call of `mark`. */
function moment(): { readonly at: Promise<number>; readonly mark: () => void } {
  let mark = (): void => {};
  const at = new Promise<number>((resolve) => {
    mark = () => resolve(performance.now());
  });
  return { at, mark };
}

/** Gives QEMU file-backed RAM as dwcp does, because a plain memfd would travel in QEMU's stream. */
function launchWithOwnRam(
  qemu: QemuBinary,
  ram: AgentOwnedRam,
  runDirectory: string,
): Promise<RunningQemu> {
  const started = launchQemu(qemu, ram.args, runDirectory, '', ram.descriptors);
  return started.finally(() => ram.close());
}

/** Launches QEMU in another network namespace. Its socket is invisible in this namespace's table, and is polled. */
async function launchOn(
  [first = '', ...rest]: readonly string[],
  qemu: QemuBinary,
  args: readonly string[],
  runDirectory: string,
): Promise<RunningQemu> {
  mkdirSync(runDirectory, { recursive: true });
  const argv = [...rest, qemu.binary, ...qemu.args, ...args, '-qmp', qmpArgument(runDirectory)];
  const env = { ...process.env, ...qemu.env };
  const { pid = 0 } = spawn(first, argv, { detached: true, stdio: 'ignore', env });
  const qmpPath = join(runDirectory, 'qmp');
  const deadlineMs = performance.now() + STARTED_WITHIN_MS;
  for (;;) {
    const startTicks = readStartTicks(pid);
    try {
      if (startTicks === null) throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'QEMU did not start');
      (await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} })).close();
      return { process: { pid, startTicks }, qmpPath };
    } catch (error) {
      if (startTicks === null || performance.now() > deadlineMs) throw error;
      await delay(POLL_MS);
    }
  }
}

/** Starts a VM from the saved state. */
async function restoreVm(
  vm: SavedVm,
  directory: string,
  name: string,
  dataPath: MemoryPath['dataPath'],
): Promise<VmHandle> {
  const handle = await launchVm(vm, directory, name, ['-S', '-incoming', 'defer'], [], dataPath);
  const { qmp } = handle;
  await useFileFormat(qmp, true);
  await qmp.ask('migrate-incoming', { uri: `file:${vm.statePath}` });
  // QEMU answers no command while it reads the file, which can outlast a command's time-out.
  await handle.migrationEnded;
  await migrated(qmp);
  await useFileFormat(qmp, false);
  // QEMU's migration would have to allocate the holes of shared RAM, which dwcp skips.
  if (vm.args.some((arg) => arg.includes('share=on')))
    await qmp.ask('qom-set', { path: '/objects/ram0', property: 'prealloc', value: true });
  await qmp.ask('cont');
  return handle;
}

/** With a fixed place for each page in the file, several threads read straight into the VM's RAM. */
async function useFileFormat(qmp: Qmp, state: boolean): Promise<void> {
  const capabilities = ['mapped-ram', 'multifd', 'events'].map((capability) => ({
    capability,
    state,
  }));
  await qmp.ask('migrate-set-capabilities', { capabilities });
}

export function startVm(
  vm: BenchVm,
  directory: string,
  name: string,
  dataPath: MemoryPath['dataPath'],
): Promise<VmHandle> {
  if (!vm.isSparse) return restoreVm(vm, directory, name, dataPath);
  return launchVm(dataPath === 'direct' ? vm : forStream(vm), directory, name, [], [], dataPath);
}

/** Starts the destination QEMU for QEMU's own migration, behind the command prefix `enter`. */
export function launchDestination(
  vm: BenchVm,
  directory: string,
  name: string,
  enter: readonly string[],
): Promise<VmHandle> {
  return launchVm(forStream(vm), directory, `dest-${name}`, ['-incoming', 'defer'], enter);
}

function forStream(vm: BenchVm): SavedVm {
  return vm.isSparse ? withPrivateRam(vm) : vm;
}

export async function killVm({ process }: RunningQemu): Promise<void> {
  await toPromise<void>((done) => kill(process, done));
  // Waits until the process is reaped, because only its last thread closes the devices.
  while (existsSync(`/proc/${process.pid}`)) await delay(POLL_MS);
}

/** The result of `query-migrate`. Before the first migration it has no status. */
export interface MigrationInfo {
  readonly status?: string;
  readonly 'error-desc'?: string;
  readonly ram?: { readonly transferred: number };
}

interface MigratedOptions {
  readonly withinMs?: number;
  /** Polls less often until the promise resolves. */
  readonly slowPolling?: { readonly everyMs: number; readonly until: Promise<unknown> };
}

/**
 * Resolves with the result of `query-migrate` once the incoming or outgoing migration is complete.
 */
export async function migrated(qmp: Qmp, options: MigratedOptions = {}): Promise<MigrationInfo> {
  const { withinMs = MIGRATED_WITHIN_MS, slowPolling } = options;
  const deadlineMs = performance.now() + withinMs;
  for (;;) {
    const info = await qmp.ask<MigrationInfo>('query-migrate');
    if (info.status === 'completed') return info;
    if (info.status === 'failed' || performance.now() > deadlineMs) {
      const why = info['error-desc'] ?? 'no reason given';
      throw new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU's migration is ${info.status}: ${why}`);
    }
    await delay(POLL_MS);
    if (slowPolling !== undefined)
      await Promise.race([delay(slowPolling.everyMs), slowPolling.until]);
  }
}
