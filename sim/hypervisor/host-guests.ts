/**
 * The VM processes of one simulated machine. They outlive the agent, and the next agent adopts
 * them.
 */

import type { Guest, GuestReference, MigratedKind } from '../../src/ports/hypervisor.ts';
import type { OnProgress } from '../../src/ports/vmm/progress.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import type { LocalSockets } from '../transport/bulk/local-socket.ts';
import type { SimHost } from '../world/world.ts';
import { storageOf } from './disk/storage.ts';
import type { GuestLog } from './guest-log.ts';
import { GuestProcess, type GuestProcessOptions } from './guest-process.ts';
import type { QemuOptions } from './qemu/core.ts';
import { type AllowsFault, QemuFaults } from './qemu/faults.ts';
import { SimQemu } from './qemu/qemu.ts';

/** The time that a host takes for a request, drawn each time. */
const QUICK_US: readonly [number, number] = [30, 600];
const POLL_INTERVAL_US = 5_000_000;
const FREEZE_TIMEOUT_US = 5_000_000;
const FREEZE_POLL_US: readonly [number, number] = [50_000, 100_000];
const START_US: readonly [number, number] = [2_000, 60_000];

/** Shared by all hosts of a world. */
export interface GuestWorld {
  readonly log: GuestLog;
  nextInstance: number;
  /** Each new process of a VM gets its entry as `declaredBytes`. */
  readonly declaredBytesByVm?: ReadonlyMap<string, number>;
  /** The time between operations is set per VM, so that the VM's copies agree. */
  readonly operationUs: (vm: string) => number;
  /** The hashes of the pages that an incoming guest claims to hold. A test may claim more. */
  readonly hashes: (process: GuestProcess, firstPage: number, pageCount: number) => Uint8Array;
  /** The source's agent believes that the destination has this page, as it is now. */
  readonly held: (process: GuestProcess, page: number) => void;
  /** The source's agent believes that the destination lacks this page. */
  readonly missing: (process: GuestProcess, page: number) => void;
  /** Default: no faults of QEMU. */
  readonly allowsQemuFault?: AllowsFault;
  /** Pages may arrive while a destination QEMU starts. Default false. */
  readonly fillsEarly?: boolean;
  /** An agent is about to read the process's RAM, to compare it. */
  readonly beforeScan?: ((process: GuestProcess) => void) | undefined;
}

export type GuestSpec = Pick<
  GuestProcessOptions,
  'kind' | 'vm' | 'pageCount' | 'diskFiles' | 'ram' | 'epoch'
> &
  QemuOptions;

export class HostGuests {
  /** Whether the host has the bridge that all VMs use. */
  hasBridge = true;
  /** The memory that the host offers to VMs. */
  memoryBytes: number = 2 ** 30;
  /** By VM: for how many looks of 5 s its starting process makes progress, and then makes none. */
  readonly slowStarts: Map<string, { reports: number; silences?: number }> = new Map();
  readonly host: SimHost;
  readonly world: GuestWorld;
  readonly sockets: LocalSockets;
  readonly faults: QemuFaults | null;
  readonly processes: Map<string, GuestProcess> = new Map();
  #liveProcesses: GuestProcess[] = [];

  constructor(host: SimHost, world: GuestWorld, sockets: LocalSockets) {
    this.host = host;
    this.world = world;
    this.sockets = sockets;
    this.faults = world.allowsQemuFault
      ? new QemuFaults(host, world.log, world.allowsQemuFault)
      : null;
    storageOf(host).records.beforeWrite = () => this.faults?.beforeRecordWrite();
    host.whenCrashed(() => {
      for (const process of this.processes.values()) process.forgetAgent();
    });
  }

  start(options: GuestSpec): GuestProcess {
    const { world, host } = this;
    const instance = world.nextInstance;
    world.nextInstance += 1;
    const operationUs = world.operationUs(options.vm);
    const declaredBytes = world.declaredBytesByVm?.get(options.vm);
    const all = { ...options, host, log: world.log, instance, operationUs, declaredBytes };
    const process =
      options.kind === 'memory' ? new GuestProcess(all) : new SimQemu(all, this.sockets);
    this.processes.set(process.reference.socketPath, process);
    this.#liveProcesses.push(process);
    if (process instanceof SimQemu) this.faults?.started(process);
    return process;
  }

  startQemu(options: Omit<GuestSpec, 'kind'>): SimQemu {
    return this.start({ ...options, kind: 'qemu' }) as SimQemu;
  }

  /** The processes that have not ended. Checkers ask after every event. */
  get liveProcesses(): readonly GuestProcess[] {
    if (!this.#liveProcesses.every(isAlive))
      this.#liveProcesses = this.#liveProcesses.filter(isAlive);
    return this.#liveProcesses;
  }

  /** Returns null if the process has exited. */
  find(reference: GuestReference): GuestProcess | null {
    const process = this.processes.get(reference.socketPath);
    return process?.isAlive === true ? process : null;
  }

  /** A process that lives may be slow to answer, on a busy host. */
  adopt(
    reference: GuestReference,
    done: Completion<Guest | null>,
    take: (process: GuestProcess) => Outcome<Guest>,
  ): void {
    this.answer(done, () => {
      const process = this.find(reference);
      if (process === null) return succeeded(null);
      if (!this.host.world.buggify('a guest process does not answer')) return take(process);
      const what = `the process of "${reference.name}" lives and does not answer`;
      return failed(new DwcpError('ERR_DWCP_GUEST_FAILED', what));
    });
  }

  killIfAlive(reference: GuestReference, done: Completion<void>): void {
    this.find(reference)?.kill();
    this.answer(done, () => succeeded(undefined));
  }

  /** Answers a request of the current agent. An agent that has ended gets no answer. */
  answer<T>(
    done: Completion<T>,
    work: () => Outcome<T>,
    within: readonly [number, number] = QUICK_US,
  ): void {
    this.later(within, () => done(work()));
  }

  later([min, max]: readonly [number, number], run: () => void): void {
    this.host.after(this.host.random('guests').between(min, max), 'guest', run);
  }

  afterStart(run: () => void): void {
    this.later(START_US, run);
  }

  /** As `afterStart`, for a process that may be in `slowStarts`. */
  afterStartOf(vm: string, onProgress: OnProgress | undefined, run: () => void): void {
    const { reports = 0, silences = 0 } = this.slowStarts.get(vm) ?? {};
    const poll = (count: number): void => {
      if (count === reports + silences) return this.afterStart(run);
      this.later([POLL_INTERVAL_US, POLL_INTERVAL_US], () => {
        if (count < reports) onProgress?.({ pid: 0 });
        poll(count + 1);
      });
    };
    poll(0);
  }

  /** SIGSTOP takes effect at once, but the agent sees all threads stopped only a little later. The guard's freeze delays it. */
  freeze(process: GuestProcess, done: Completion<void>): void {
    const hasUnsentDeviceState = process instanceof SimQemu && process.hasUnsentDeviceState;
    this.world.log.freezes.push({ vm: process.vm, host: process.host, hasUnsentDeviceState });
    process.freeze();
    const timeoutAtUs = this.host.world.nowUs + FREEZE_TIMEOUT_US;
    const poll = (): void => {
      if (process.isAlive && process.isFrozen) return done(succeeded(undefined));
      if (!process.isAlive || !process.isFrozenByGuard)
        return done(failed(processGoneError(process.vm)));
      if (this.host.world.nowUs < timeoutAtUs) return this.later(FREEZE_POLL_US, poll);
      done(failed(new DwcpError('ERR_DWCP_TIMEOUT', `"${process.vm}" did not stop after SIGSTOP`)));
    };
    this.later(QUICK_US, poll);
  }

  markManaged(reference: GuestReference): void {
    const process = this.find(reference);
    if (process) process.isProtected = true;
  }

  /** Kills the guests that earlier attempts left behind, except those in `keep`. */
  removeOrphans(
    kind: MigratedKind,
    keep: ReadonlySet<string>,
    done: Completion<readonly string[]>,
  ): void {
    this.answer(done, () => {
      const orphans = [...this.processes].filter(
        ([path, process]) =>
          process.kind === kind && process.isAlive && !process.isProtected && !keep.has(path),
      );
      for (const [, process] of orphans) process.kill();
      return succeeded(orphans.map(([path]) => path));
    });
  }

  /** Calls `done` once the exit has been observed. */
  kill(process: GuestProcess, done: Completion<void>): void {
    process.kill();
    this.answer(done, () => succeeded(undefined));
  }
}

function isAlive(process: GuestProcess): boolean {
  return process.isAlive;
}

/** Throws when the process is gone. */
export function requireAlive(process: GuestProcess): GuestProcess {
  if (!process.isAlive) throw processGoneError(process.vm);
  return process;
}

export function processGoneError(name: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the process of "${name}" is gone`);
}
