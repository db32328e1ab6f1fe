/** A QEMU process that an agent manages over QMP. The process outlives the agent. */
import { setTimeout as delay } from 'node:timers/promises';
import type {
  Guest,
  GuestDescription,
  GuestNeeds,
  GuestReference,
  GuestState,
  MemoryRoad,
  MoveWishes,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
  QemuBinary,
  WorkloadReport,
} from '../../ports/hypervisor.ts';
import { DIRECT_UNDER_KVM } from '../../ports/hypervisor.ts';
import type { QmpEvent } from '../../ports/qemu/process.ts';
import { isRefusal } from '../../protocols/qemu/machine.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import { complete } from '../../util/promised.ts';
import { attempt } from '../page-rounds.ts';
import { acceleratorOf } from './accelerator.ts';
import { blockerIn, checkSource } from './checks/source.ts';
import { type GuestCpu, readGuestCpu } from './cpu/guest-cpu.ts';
import { cpuNeeds } from './cpu/host-cpu.ts';
import { asDefinition, differenceBetween } from './definition.ts';
import { findRam, sizeOfAll } from './direct/ram-files.ts';
import { memoryRoad } from './direct/road.ts';
import { stopDiskServer } from './disks/disk-server.ts';
import { toldDisk } from './disks/disk-terms.ts';
import { filesOpenIn } from './disks/images/files.ts';
import { ImageRecords } from './disks/images/records.ts';
import { openOutgoing } from './disks/open-outgoing.ts';
import { folderOf } from './find-process.ts';
import { placed, readDevices, readDrives } from './inventory.ts';
import { describeLaunch } from './launch/launch-terms.ts';
import { DEFAULT_QEMU } from './launch.ts';
import { PAGE_BYTES } from './memory.ts';
import { isRunning, measureDirtyRate, queryMigration, takeDisks } from './migrate.ts';
import { placeMonitors } from './monitors.ts';
import { RealQemuProcess } from './process.ts';
import type { Qmp } from './qmp.ts';
import { Restorer } from './restore/restorer.ts';
import {
  dataDirectoryOf,
  type QemuRecord,
  readRecord,
  releaseRunDirectory,
} from './run-directory.ts';
import { giveBack, noteStanding, readStanding } from './standing.ts';

const ASK_AGAIN_MS = 1_000;

export interface QemuGuestParts {
  readonly reference: GuestReference;
  readonly record: QemuRecord;
  readonly runDirectory: string;
  /** Null when nobody is connected yet. */
  readonly qmp: Qmp | null;
  /** The host's `migrations.directUnderKvm`. */
  readonly directUnderKvm?: boolean;
  /** This host's QEMU binary, needed to read the qcow2 images that the guest leaves behind. */
  readonly qemu?: QemuBinary;
}

export class QemuGuest implements Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  readonly runDirectory: string;
  readonly qemu: QemuBinary;
  readonly restorer: Restorer;
  readonly process: RealQemuProcess;
  memory: MemoryRoad | null = null;
  needs: GuestNeeds = { cpu: null, blocker: null };
  #cpu: GuestCpu | null = null;
  readonly #record: QemuRecord;
  readonly #directUnderKvm: boolean;
  #onExit: (error: DwcpError | null) => void = () => {};
  #onEvent: (event: QmpEvent) => void = () => {};
  #isKilled = false;
  #isDetached = false;
  /** A full disk or an agent's death may keep a guest that runs from being settled. A later look makes up for that. */
  #isUnsettled: boolean;
  /** Overlapping questions for the state share one probe, so that no late answer replaces a newer one. */
  #firstLook: Promise<unknown> | null = null;

  constructor(parts: QemuGuestParts) {
    const { reference, record, runDirectory, qmp, directUnderKvm = DIRECT_UNDER_KVM } = parts;
    this.qemu = parts.qemu ?? DEFAULT_QEMU;
    this.reference = reference;
    this.runDirectory = runDirectory;
    this.restorer = new Restorer(runDirectory);
    this.#record = record;
    this.#directUnderKvm = directUnderKvm;
    this.#isUnsettled = readStanding(runDirectory) === 'stopped';
    this.process = new RealQemuProcess(reference, runDirectory, qmp);
    this.process.onExit((error) => this.#onExit(this.#isKilled ? null : error));
    this.process.onEvent((event) => {
      this.#onEvent(event);
      // Post-copy ends long after the guest has arrived.
      if (event.name === 'MIGRATION' && !this.#isUnsettled) void this.#restore();
    });
    this.description = {
      kind: 'qemu',
      name: reference.name,
      memoryBytes: record.memoryBytes,
      pageBytes: PAGE_BYTES,
      machine: record.machine,
      launch: { args: record.args, sharedDisks: record.sharedDisks },
    };
  }

  describe(wishes: MoveWishes, done: Completion<GuestDescription>): void {
    const { mayThrottle, mayPostcopy = false, mayGoDirect } = wishes;
    // QEMU throttles a guest, or runs it by post-copy, only while its own stream carries the memory.
    const needsStream = mayThrottle || mayPostcopy;
    complete(async () => {
      const launch = await describeLaunch(this, this.#recordNow(), wishes);
      const { copied } = launch.disks;
      if (copied.length > 0) {
        this.memory = { road: 'stream', reason: 'its local disks go along' };
        return { ...this.description, launch, disks: copied.map(toldDisk) };
      }
      const { road, ramBytes } = await this.#lookAtMemory();
      const isOff = road === 'direct' && !needsStream && mayGoDirect?.() === false;
      if (isOff) this.memory = { road: 'stream', reason: 'the flag direct-memory is off' };
      const memory = needsStream || isOff ? 'stream' : road;
      // Memory modules count only on the direct road, where they move like all other RAM.
      const memoryBytes = memory === 'direct' ? ramBytes : this.description.memoryBytes;
      return { ...this.description, memoryBytes, launch: { ...launch, memory } };
    }, done);
  }

  /** Asked once, because a process keeps its CPU. Null for a guest that is not x86. */
  async cpu(): Promise<GuestCpu | null> {
    this.#cpu ??= await readGuestCpu(await this.qmp());
    return this.#cpu;
  }

  /** Blockers come and go with hot-plugged devices, and no event tells. Never rejects: the preflight asks again. */
  async lookAtNeeds(): Promise<void> {
    try {
      const qmp = await this.qmp();
      const blocker = blockerIn(await queryMigration(qmp));
      const cpu = this.needs.cpu === null ? await this.cpu() : null;
      const needed = cpu === null ? this.needs.cpu : cpuNeeds(cpu, await acceleratorOf(qmp));
      this.needs = { blocker, cpu: needed };
    } catch {
      // Placement goes by what was found last.
    }
  }

  async #lookAtMemory(): Promise<{ road: MemoryRoad['road']; ramBytes: number }> {
    const { pid } = this.reference;
    const qmp = await this.qmp();
    const ram = await findRam(qmp, pid);
    this.memory = await memoryRoad(qmp, pid, ram, this.#directUnderKvm);
    return { road: this.memory.road, ramBytes: 'files' in ram ? sizeOfAll(ram.files) : 0 };
  }

  onExit(listener: (error: DwcpError | null) => void): void {
    this.#onExit = listener;
  }

  onEvent(listener: (event: QmpEvent) => void): void {
    this.#onEvent = listener;
  }

  qmp(): Promise<Qmp> {
    return this.process.qmp();
  }

  state(done: Completion<GuestState>): void {
    complete(async () => {
      const exit = this.process.exitError();
      if (exit !== null) throw exit;
      if (this.process.isFrozen()) return 'fenced';
      if (this.memory === null) {
        this.#firstLook ??= this.#lookAtMemory().finally(() => {
          this.#firstLook = null;
        });
        await this.#firstLook;
      }
      // During a migration the queries could add to the downtime.
      if (!this.restorer.isMigrating) await this.lookAtNeeds();
      const runs = await isRunning(await this.qmp());
      if (runs && this.#isUnsettled) attempt(() => this.settle());
      // A VM that its migration paused is restored once the log has said where it runs.
      const isDue = this.restorer.isDue && (runs || readStanding(this.runDirectory) === 'own');
      if (isDue) void this.#restore();
      return runs ? 'running' : 'paused';
    }, done);
  }

  /** Always null: dwcp cannot see the workload inside a VM. */
  workload(done: Completion<WorkloadReport | null>): void {
    setImmediate(() => done(succeeded(null)));
  }

  dirtyRate(done: Completion<number>): void {
    complete(async () => measureDirtyRate(await this.qmp()), done);
  }

  preflight(options: PreflightOptions, done: Completion<void>): void {
    complete(() => checkSource(this, options), done);
  }

  /** Resumes a guest that a move stopped. Call only when no other host may run the guest. */
  async giveBack(): Promise<void> {
    await this.insist((qmp) => giveBack(qmp, this.runDirectory)).finally(() => this.restorer.end());
    await this.#restore();
  }

  /** Never rejects. It runs after the guest has resumed, so it adds nothing to the downtime. */
  async #restore(): Promise<void> {
    if (!this.restorer.isDue) return;
    await this.qmp().then(
      (qmp) => this.restorer.restore(qmp),
      () => {},
    );
  }

  /**
   * Retries the idempotent `work` until QEMU refuses, exits or is detached. A timeout is not a refusal: a QEMU with a
   * lost destination or slow disks may be silent for minutes.
   */
  async insist<T>(work: (qmp: Qmp) => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work(await this.qmp());
      } catch (error) {
        if (isRefusal(error) || this.#isDetached || this.process.exitError() !== null) throw error;
      }
      await delay(ASK_AGAIN_MS);
    }
  }

  unfence(done: Completion<void>): void {
    complete(async () => {
      this.process.thaw();
      await this.giveBack();
      this.settle();
      await stopDiskServer(await this.qmp(), this.runDirectory).catch(() => {});
    }, done);
  }

  arriveHeld(done: Completion<Guest>): void {
    complete(async () => {
      await takeDisks(await this.qmp());
      this.settle();
      await this.#restore();
      return this;
    }, done);
  }

  /** Records that the guest lives here. dwcp will not undo a later pause or shutdown. */
  settle(): void {
    this.#isUnsettled = true;
    this.restorer.end();
    void this.#restore();
    noteStanding(this.runDirectory, 'own');
    const { name, pid } = this.reference;
    new ImageRecords(dataDirectoryOf(this.runDirectory)).settle(name, filesOpenIn(pid) ?? []);
    placeMonitors(this.#record.monitors ?? [], this.runDirectory);
    this.#isUnsettled = false;
  }

  /** Discs are changed and snapshots taken at any time. QEMU forbids plugging only while its own stream runs. */
  async checkUnchanged(launch: GuestDescription['launch'] | undefined): Promise<void> {
    const vm = asDefinition(launch?.['vm']);
    if (vm === null) return;
    const qmp = await this.qmp();
    const folder = folderOf(this.reference.pid);
    const [drives, devices] = await Promise.all([readDrives(qmp, folder), readDevices(qmp)]);
    const difference = differenceBetween({ ...vm, drives, devices }, vm);
    if (difference === null) return;
    const what = `"${this.reference.name}" changed while it moved: ${difference}`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Move it again, as it is now.' });
  }

  /** The absolute paths of the disks declared shared. */
  sharedDisks(): ReadonlySet<string> {
    const folder = folderOf(this.reference.pid);
    return new Set(this.#recordNow().sharedDisks.map((disk) => placed(disk, folder)));
  }

  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void {
    // The move notes the standing from here on.
    this.#isUnsettled = false;
    complete(async () => {
      try {
        await this.restorer.begin(await this.qmp());
        return await openOutgoing(this, options);
      } catch (error) {
        this.restorer.end();
        await this.#restore();
        throw error;
      }
    }, done);
  }

  hasLeft(done: Completion<boolean>): void {
    complete(async () => (await queryMigration(await this.qmp())).status === 'completed', done);
  }

  powerOff(done: Completion<void>): void {
    complete(async () => void (await (await this.qmp()).ask('system_powerdown')), done);
  }

  kill(done: Completion<void>): void {
    this.#isKilled = true;
    this.process.kill(done);
  }

  detach(): void {
    this.#isDetached = true;
    this.process.detach();
  }

  release(done: Completion<void>): void {
    complete(async () => {
      await this.#restore();
      releaseRunDirectory(this.runDirectory);
      this.detach();
    }, done);
  }

  /** The record is reread, because the shared disks may have been declared again. */
  #recordNow(): QemuRecord {
    return readRecord(this.runDirectory) ?? this.#record;
  }
}
