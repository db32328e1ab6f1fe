/** A plain QEMU that a benchmark starts by itself. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { kill } from '../../src/hypervisors/process/control.ts';
import { allPids, commandLine } from '../../src/hypervisors/process/find.ts';
import { AgentOwnedRam } from '../../src/hypervisors/qemu/direct/own-ram.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { MemoryPath } from '../../src/ports/hypervisor.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { toPromise } from '../../src/util/promised.ts';

export interface PlainVm {
  readonly qemu: QemuBinary;
  /** The guest's serial port goes to `@SERIAL@`, appended, so that source and destination write one text. */
  readonly args: readonly string[];
}

export interface VmHandle {
  readonly running: RunningQemu;
  readonly qmp: Qmp;
  /** Resolves when QEMU first resumes the VM. */
  readonly resumed: Promise<void>;
}

const POLL_MS = 5;
const SERIAL = 'file,id=serial0,path=@SERIAL@,append=on';
const SHARED_RAM = /^memory-backend-memfd(.*),share=on/;

export function withOneSerialFile(args: readonly string[]): readonly string[] {
  const serial = args.indexOf('file:@RUN@/serial');
  assert(serial > 0, 'the Linux guest writes its serial port to a file');
  return ['-chardev', SERIAL, ...args.with(serial, 'chardev:serial0')];
}

/** The same VM with ordinary RAM, which QEMU asks the kernel to back with transparent huge pages. */
export function withPrivateRam(vm: PlainVm): PlainVm {
  return { ...vm, args: vm.args.map((arg) => arg.replace(SHARED_RAM, 'memory-backend-ram$1')) };
}

/** The pid of a QEMU of one run, known by its serial file. */
export function findQemu(directory: string, name: string): number | undefined {
  const path = serialPath(directory, name);
  return allPids().findLast((pid) => commandLine(pid).some((arg) => arg.includes(path)));
}

export function serialPath(directory: string, name: string): string {
  return join(directory, `${name}.serial`);
}

/** A destination's name is that of its source, after `dest-`. */
export async function launchVm(
  vm: PlainVm,
  directory: string,
  name: string,
  more: readonly string[],
  dataPath: MemoryPath['dataPath'] = 'stream',
): Promise<VmHandle> {
  const serial = serialPath(directory, name.replace(/^dest-/, ''));
  const args = [...vm.args.map((arg) => arg.replaceAll('@SERIAL@', serial)), ...more];
  const runDirectory = join(directory, name);
  const running = await (dataPath === 'direct'
    ? launchWithOwnRam(vm.qemu, new AgentOwnedRam(args, {}), runDirectory)
    : launchQemu(vm.qemu, args, runDirectory));
  let onResume = (): void => {};
  const resumed = new Promise<void>((resolve) => {
    onResume = resolve;
  });
  const qmp = await openQmp({
    path: running.qmpPath,
    onEvent: (event) => {
      if (event.name === 'RESUME') onResume();
    },
    onClose: () => {},
  });
  return { running, qmp, resumed };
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

export async function killVm({ process }: RunningQemu): Promise<void> {
  await toPromise<void>((done) => kill(process, done));
  // Waits until the process is reaped, because only its last thread closes the devices.
  while (existsSync(`/proc/${process.pid}`)) await delay(POLL_MS);
}
