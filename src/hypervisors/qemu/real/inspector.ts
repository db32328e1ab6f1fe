/**
 * The real implementation of `QemuInspector`: reads a VM's configuration through QMP and `/proc`.
 */

import type {
  GuestNeeds,
  MigrationRequestOptions,
  PreflightOptions,
} from '../../../ports/hypervisor.ts';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { GuestCpu } from '../../../ports/qemu/cpu.ts';
import type { QemuInspector, RamProbeResult } from '../../../ports/qemu/guest.ts';
import type { InspectedLaunch, QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { ImagePathContext } from '../../../ports/vmm/disk-images.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { parseOpenImages } from '../../../protocols/vmm/open-images.ts';
import { parseMigrationInfo } from '../../../protocols/vmm/status.ts';
import { systemClock } from '../../../system/clock.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { runSteps } from '../../../util/steps.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import { valueIfPresent } from '../../host/record-file.ts';
import { commandLine, openFileNamesOf, workingDirectoryOf } from '../../process/find.ts';
import { isHang } from '../../storage/storage.ts';
import { acceleratorOf } from '../../vmm/accelerator.ts';
import { differenceBetween } from '../../vmm/definition.ts';
import { findDirectPathObstacle } from '../../vmm/direct/obstacle.ts';
import { findRam } from '../../vmm/direct/ram-files.ts';
import { NO_DISKS } from '../../vmm/disk-parameters.ts';
import {
  type FdPathByLostFile,
  findLostFiles,
  withLostFileCaution,
} from '../../vmm/disks/contents/lost-files.ts';
import { describeNamedFiles, hashBootFiles } from '../../vmm/disks/contents/named-files.ts';
import { findDisks } from '../../vmm/disks/find-disks.ts';
import { REAL_IMAGE_FILE_OPERATIONS } from '../../vmm/disks/images/files.ts';
import { parseDrives, readDevices, readDrives, resolveImagePath } from '../../vmm/inventory.ts';
import { memoizingQmpClient } from '../../vmm/memoizing-qmp.ts';
import { requireOpenFilesAnswer } from '../../vmm/open-storage.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { findMemoryBlocks } from '../../vmm/stream/ram-blocks.ts';
import { checkSource } from '../checks/source.ts';
import { inlineConfigFiles } from '../config-files.ts';
import { readGuestCpu } from '../cpu/guest-cpu.ts';
import { cpuNeeds } from '../cpu/host-cpu.ts';
import { checkImagesReopenable } from '../disks/confined-images.ts';
import { refuseCopyOfShareableDisks } from '../disks/shareable.ts';
import {
  describeLaunch,
  type LaunchParameters,
  type RecordWithNetworks,
} from '../launch/launch-parameters.ts';
import { readNetworkBackends, tapsInCreationOrder } from '../launch/networks.ts';
import { withSharedRam } from '../launch/shared-ram.ts';
import { checkTapsInSysfs } from '../network/changes.ts';
import { readAttachments } from '../network/read-attachments.ts';
import { warnAboutTaps } from '../network/source-warnings.ts';
import { type QemuRecord, RunDirectoryRecords } from '../run-directory.ts';
import { queryBlockDevices } from '../runtime/blocks.ts';
import { describeRunTimeState } from '../runtime/run-time.ts';
import { runningVm } from '../runtime/running-vm.ts';
import { describeChangeSince } from '../runtime/watch.ts';
import { describeTpm } from '../tpm/parameters.ts';
import { readTpmRecord, tpmRecordChangeStamp, tpmStateOf } from '../tpm/record.ts';
import { BlockDeviceWatch } from './block-watch.ts';
import type { RealLatchedProcess } from './latched-process.ts';

export class RealQemuInspector implements QemuInspector {
  readonly #process: RealLatchedProcess;
  readonly #pid: number;
  readonly #record: QemuRecord;
  readonly #directUnderKvm: boolean;
  #blockWatch: BlockDeviceWatch | null = null;
  #cpu: GuestCpu | null = null;
  #pendingQmpSnapshot: Promise<QmpClient> | null = null;
  #cachedImagePathContext: (ImagePathContext & { readonly version: string }) | null = null;

  constructor(process: RealLatchedProcess, record: QemuRecord, directUnderKvm: boolean) {
    this.#process = process;
    this.#pid = process.reference.pid;
    this.#record = record;
    this.#directUnderKvm = directUnderKvm;
  }

  /** Cached, because a process's CPU never changes. Null for a guest that is not x86. */
  async cpu(qmp?: QmpClient): Promise<GuestCpu | null> {
    this.#cpu ??= await readGuestCpu(qmp ?? (await this.#process.qmp()));
    return this.#cpu;
  }

  readNeeds(knownNeeds: GuestNeeds, done: Completion<GuestNeeds>): void {
    completeFromPromise(async () => {
      const qmp = await this.#process.qmp();
      const { blocker } = parseMigrationInfo(await qmp.ask('query-migrate'));
      const cpu = knownNeeds.cpu === null ? await this.cpu() : null;
      return {
        blocker,
        cpu: cpu === null ? knownNeeds.cpu : cpuNeeds(cpu, await acceleratorOf(qmp)),
      };
    }, done);
  }

  probeRam(done: Completion<RamProbeResult>): void {
    completeFromPromise(async () => {
      const qmp = await this.#sharedQmpSnapshot();
      const ram = await findRam(qmp, this.#pid);
      const obstacle = await findDirectPathObstacle(qmp, this.#pid, ram, this.#directUnderKvm);
      const { memoryBytes } = this.#record;
      const blocks = await findMemoryBlocks(qmp, { pid: this.#pid, memoryBytes });
      return { obstacle, blocks, sharedBytes: 'files' in ram ? totalSizeBytes(ram.files) : 0 };
    }, done);
  }

  prefetchBootFileHashes(): void {
    const { args } = this.#record;
    completeFromPromise(
      () => hashBootFiles({ args, workingDirectory: workingDirectoryOf(this.#pid) }),
      () => {},
    );
  }

  describeLaunch(options: MigrationRequestOptions, done: Completion<InspectedLaunch>): void {
    this.#runWithLostFileCaution(async () => {
      const qmp = await this.#sharedQmpSnapshot();
      const warnings = new WarningCollector();
      const record = this.#rereadRecord();
      const args = await inlineConfigFiles(record.args, workingDirectoryOf(this.#pid));
      const networks = readNetworkBackends(qmp);
      // The first waits mostly for QEMU and for files, and the second for other programs.
      const [launch, attachments] = await Promise.all([
        this.#describe(qmp, { ...record, args, networks }, options, warnings),
        networks.then((resolvedNetworks) =>
          readAttachments(tapsInCreationOrder(resolvedNetworks, args), this.#pid),
        ),
      ]);
      warnAboutTaps(attachments, warnings);
      return { ...launch, attachments, warnings: warnings.warningsForLaunch };
    }, done);
  }

  async #describe(
    qmp: QmpClient,
    source: RecordWithNetworks,
    options: MigrationRequestOptions,
    warnings: WarningCollector,
  ): Promise<Omit<InspectedLaunch, 'attachments'>> {
    const { reference, runDirectory } = this.#process;
    const tpm = await describeTpm(reference.name, this.#pid, runDirectory, this.#record.args);
    const [launch, cpu] = await Promise.all([
      describeLaunch(qmp, this.#pid, source, warnings),
      this.cpu(),
    ]);
    const lostFiles = await findLostFiles(
      launch.vm.drives,
      this.#pid,
      workingDirectoryOf(this.#pid),
    );
    const disks = await this.#findDisks(launch, lostFiles, options);
    const { vm, sharedDisks } = launch;
    await refuseCopyOfShareableDisks(qmp, vm.drives, disks.copied);
    const inputs = {
      ...vm,
      args: launch.args,
      sharedDisks,
      disks,
      lost: lostFiles,
      pid: this.#pid,
    };
    const [runTimeState, files] = await Promise.all([
      describeRunTimeState(runningVm(qmp, this.#pid, warnings), launch, disks.copied),
      describeNamedFiles({ ...inputs, workingDirectory: workingDirectoryOf(this.#pid) }, warnings),
    ]);
    const args = options.sharedRam ? withSharedRam(launch.args, this.#pid) : launch.args;
    return { ...launch, args, tpm, cpu, disks, ...files, ...runTimeState };
  }

  checkSource(
    options: PreflightOptions<QemuLaunch>,
    isDirect: boolean,
    done: Completion<void>,
  ): void {
    this.#runWithLostFileCaution(async () => {
      const { reference, runDirectory } = this.#process;
      const qmp = memoizingQmpClient(await this.#process.qmp());
      const { memoryBytes, sharedDisks: declared } = this.#rereadRecord();
      const sharedDisks = declared.map((disk) =>
        resolveImagePath(disk, workingDirectoryOf(this.#pid)),
      );
      const vm = { qmp, reference, runDirectory, memoryBytes, sharedDisks, isDirect };
      await checkSource(vm, options);
      await checkImagesReopenable(reference.name, this.#pid, qmp);
    }, done);
  }

  /**
   * Fails if drives, devices or settings changed since the VM was described. Media can be changed and
   * snapshots taken at any time, and QEMU forbids hot-plugging only while its own migration runs.
   */
  checkLaunchUnchanged(launch: QemuLaunch, done: Completion<void>): void {
    completeFromPromise(async () => {
      const { vm, watched } = launch;
      checkTapsInSysfs(this.#process.reference.name, launch);
      const qmp = await this.#process.qmp();
      const workingDirectory = workingDirectoryOf(this.#pid);
      const blocks = queryBlockDevices(qmp);
      const [drives, devices, change] = await Promise.all([
        blocks.then((answer) => parseDrives(answer, workingDirectory)),
        readDevices(qmp),
        describeChangeSince(watched, qmp, blocks),
      ]);
      const difference = differenceBetween({ ...vm, drives, devices }, vm) ?? change;
      if (difference === null) return;
      const what = `"${this.#process.reference.name}" changed during the migration: ${difference}`;
      throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
        hint: 'Migrate it again, and leave its devices, disks and settings unchanged meanwhile.',
      });
    }, done);
  }

  openFiles(): readonly string[] {
    return openFileNamesOf(this.#pid);
  }

  commandLine(): readonly string[] {
    return commandLine(this.#pid);
  }

  readImages(done: Completion<readonly OpenImage[]>): void {
    completeFromPromise(async () => {
      // Read /proc first: a successful query then proves that the process was alive during the read.
      const pathContext = await this.imagePathContext();
      this.#blockWatch ??= new BlockDeviceWatch(this.#process, () =>
        requireOpenFilesAnswer(this.#pid, 'images'),
      );
      return parseOpenImages(await this.#blockWatch.read(), pathContext);
    }, done);
  }

  /** Asked for every second, so it is read again only after a record has been written. */
  async imagePathContext(): Promise<ImagePathContext> {
    const { runDirectory } = this.#process;
    const run = new RunDirectoryRecords(runDirectory);
    const version = `${run.guestRecordVersion()} ${tpmRecordChangeStamp(runDirectory)}`;
    if (this.#cachedImagePathContext?.version === version) return this.#cachedImagePathContext;
    const record = valueIfPresent(run.guest());
    const pathContext = await this.#imagePathContextOf(record ?? this.#record);
    // A read that failed may succeed next time.
    this.#cachedImagePathContext = record === null ? null : { ...pathContext, version };
    return pathContext;
  }

  async #imagePathContextOf({ sharedDisks }: QemuRecord): Promise<ImagePathContext> {
    const workingDirectory = workingDirectoryOf(this.#pid);
    const resolve = (file: string): string => resolveImagePath(file, workingDirectory);
    const sharedFiles = new Set(sharedDisks.map(resolve));
    const tpm = await readTpmRecord(this.#process.runDirectory, this.#pid);
    const tpmDirectory = tpmStateOf(tpm)?.directory ?? null;
    return { resolve, sharedFiles, tpmDirectory };
  }

  /** Inspections that begin together ask each question once. */
  #sharedQmpSnapshot(): Promise<QmpClient> {
    this.#pendingQmpSnapshot ??= this.#process
      .qmp()
      .finally(() => {
        this.#pendingQmpSnapshot = null;
      })
      .then(memoizingQmpClient);
    return this.#pendingQmpSnapshot;
  }

  #runWithLostFileCaution<T>(work: () => Promise<T>, done: Completion<T>): void {
    const rethrowWithLostFileCaution = async (error: unknown): Promise<never> => {
      if (isHang(error)) throw error;
      const reading = this.#process
        .qmp()
        .then((qmp) => readDrives(qmp, workingDirectoryOf(this.#pid)));
      throw await withLostFileCaution(error, await reading.catch(() => []), this.#pid);
    };
    completeFromPromise(
      () => requireOpenFilesAnswer(this.#pid, 'all').then(work).catch(rethrowWithLostFileCaution),
      done,
    );
  }

  async #findDisks(
    { vm: { drives }, sharedDisks }: LaunchParameters,
    lostFiles: FdPathByLostFile,
    options: MigrationRequestOptions,
  ): Promise<DiskParameters> {
    // Skip the search for a VM without disks, unless the operator named a disk with `--disk`:
    // `findDisks` must then report that no such disk exists.
    const hasDiskChoices = Object.keys(options.diskChoices ?? {}).length > 0;
    if (!hasDiskChoices && drives.every(({ medium }) => medium === null)) return NO_DISKS;
    const source = {
      process: this.#process,
      files: REAL_IMAGE_FILE_OPERATIONS,
      drives,
      declaredSharedFiles: new Set(sharedDisks),
      workingDirectory: workingDirectoryOf(this.#pid),
      lost: lostFiles,
    };
    return toPromise((done) => runSteps(systemClock(), findDisks(source, options), done));
  }

  /**
   * Rereads the VM's record from its run directory, because the operator may have changed the list
   * of shared disks since it was loaded.
   */
  #rereadRecord(): QemuRecord {
    return (
      valueIfPresent(new RunDirectoryRecords(this.#process.runDirectory).guest()) ?? this.#record
    );
  }
}
