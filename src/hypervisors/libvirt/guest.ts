/** A libvirt domain that an agent manages. Its QEMU outlives the agent, and libvirtd too. */

import type {
  Guest,
  GuestDescription,
  GuestState,
  MemoryPath,
  MemorySaver,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
  ParkedSaveOptions,
  PreflightOptions,
  VmmGuest,
  WorkloadReport,
} from '../../ports/hypervisor.ts';
import {
  type BeginMigrationResult,
  MIGRATE_FLAGS,
  type Snapshot,
} from '../../ports/libvirt/daemon.ts';
import type { DomainReference, OutgoingDomainRecord } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { OpenImage } from '../../ports/ownership/history.ts';
import type { VmFault } from '../../ports/vm-problems.ts';
import { EMPTY_LAUNCH } from '../../ports/vmm/launch-data.ts';
import type { RamBlock } from '../../ports/vmm/ram.ts';
import { consoleUrlsOf } from '../../protocols/libvirt/consoles.ts';
import { writesToStorage } from '../../protocols/libvirt/definition.ts';
import { nvramOf, unopenedFilesOf } from '../../protocols/libvirt/files.ts';
import { cookieText } from '../../protocols/libvirt/launch.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { withMemoryLayout } from '../../protocols/vmm/memory-blocks.ts';
import { checkMigratableRunState } from '../../protocols/vmm/source/prepare.ts';
import { parkedError } from '../../protocols/vms/parking.ts';
import { isDeclaredShared } from '../../protocols/volumes/declared.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { call, mayRunLater, type Steps, tryCall } from '../../util/steps.ts';
import type { Parking } from '../process/parking.ts';
import { measureDirtyRate } from '../vmm/dirty-rate.ts';
import { pickDiskDescription } from '../vmm/disk-parameters.ts';
import { QemuStorageHandover } from '../vmm/handover/handover.ts';
import { qmpSequenceSteps } from '../vmm/run-qmp-sequence.ts';
import { readFault } from '../vmm/run-state.ts';
import { DEFINITION_XML_FLAGS } from './changed-definition.ts';
import { DomainDataPathSelector } from './direct/memory.ts';
import type { DeviceStateMigrationOpener } from './direct/outgoing.ts';
import { copyLocalNvram, readStateVersion } from './disks/nvram.ts';
import { DomainDisks, sharedImagesOf, writableImagesOf } from './disks/source.ts';
import { refuseUnopenedLocalFiles } from './disks/unopened-files.ts';
import type { Domain } from './domain.ts';
import { refuseForeignJobs } from './foreign-jobs.ts';
import { endJob } from './job.ts';
import { metadataLaunchFields } from './metadata.ts';
import { DomainOutgoing, type SourceDomain } from './outgoing.ts';
import { saveParkedDomain } from './parked-save.ts';
import { domainParking } from './parking.ts';
import { removeDomain, SOURCE_MIGRATE_FLAGS } from './removal.ts';
import {
  completeArrival,
  hasCrashed,
  persistArrivedDomain,
  pressPowerButton,
  readState,
  rollBackMigration,
  saveMemory,
  unpauseDomain,
} from './run-state.ts';
import { readSnapshots, restoreSnapshots, stashSnapshotMetadata } from './snapshots.ts';
import { domainThresholds } from './thresholds.ts';

const NO_DIRECT_PATH_REASON = 'the destination offers no direct path for this domain';

export class DomainGuest implements Guest {
  readonly reference: DomainReference;
  readonly description: GuestDescription;
  readonly parking: Parking;
  readonly handover: QemuStorageHandover;
  readonly vmm: VmmGuest = this;
  readonly saver: MemorySaver = this;
  readonly #domain: Domain;
  readonly #memory: DomainDataPathSelector;
  readonly #disks: DomainDisks;
  /** Work that resumes, migrates or removes the domain runs one after the other. */
  readonly #serialWorkQueue: (() => void)[] = [];
  #isMigrating = false;
  #isKilled = false;
  /** Null until `images` has read the XML. A console keeps its address for as long as its QEMU lives. */
  #consoles: readonly string[] | null = null;
  #lastFault: VmFault | null = null;
  /** The domain's count at the start of the last `state`, if that found it running. */
  #stateChangeCountAtLastPoll: number | null = null;
  /** The images are asked for every second, and the XML seldom changes. */
  #cachedImages: { readonly source: string; readonly images: readonly OpenImage[] } | null = null;
  /** Begin's XML at the last `describe`, and the live XML, which also has the backing chains. */
  #xmlAtLastDescribe: { readonly xml: string; readonly liveXml: string } | null = null;

  constructor(domain: Domain, arrivesOnDirectPath = false) {
    const { name, memoryBytes } = domain.reference;
    this.#domain = domain;
    this.reference = domain.reference;
    const sizes = { memoryBytes, pageBytes: PAGE_BYTES };
    this.description = { kind: 'libvirt', name, ...sizes, machine: {}, launch: EMPTY_LAUNCH };
    const { host, pid } = domain;
    const { clock } = host;
    const { storage } = domain.process;
    this.parking = domainParking(domain, () => this.#serialWorkQueue.length > 0);
    domain.latch = this.parking;
    const thresholds = domainThresholds(domain, () => this.#isIdle && domain.job === null);
    this.handover = new QemuStorageHandover({
      vm: name,
      monitor: domain,
      storage,
      clock,
      thresholds,
    });
    this.#memory = new DomainDataPathSelector(
      { ram: host.ram, clock, process: domain },
      arrivesOnDirectPath,
    );
    const { description } = this;
    this.#disks = new DomainDisks({ host: host.disks, clock, monitor: domain, pid, description });
  }

  get isUnchanged(): boolean {
    const count = this.#stateChangeCountAtLastPoll;
    return this.#isIdle && count !== null && count === this.#domain.stateChangeCount;
  }

  get #isIdle(): boolean {
    const isInUse = this.#isMigrating || this.#isKilled || this.parking.isParked;
    return !isInUse && this.#serialWorkQueue.length === 0;
  }

  get consoles(): readonly string[] {
    return this.#consoles ?? [];
  }

  get memory(): MemoryPath | null {
    return this.#memory.path;
  }

  describe(options: MigrationRequestOptions, done: Completion<GuestDescription>): void {
    this.#runSerialized(this.#describe(options), done);
  }

  onExit(listener: (error: DwcpError | null) => void): void {
    this.#domain.onExit((error) => {
      listener(this.#isKilled ? null : error);
      // libvirtd would wait for a frozen swtpm.
      if (this.parking.isParked) this.#domain.process.storage.tpm.kill(() => {});
      if (!this.#isKilled) this.#runSerialized(this.#cleanUpAfterExit(), () => {});
    });
    this.#domain.exitError();
  }

  hasCrashed(done: Completion<boolean | null>): void {
    this.#domain.run(hasCrashed(this.#domain), done);
  }

  state(done: Completion<GuestState>): void {
    // Read before asking, so that an event that overtakes the answer is not forgotten.
    const { stateChangeCount } = this.#domain;
    this.#domain.run(this.#state(), (state) => {
      this.#stateChangeCountAtLastPoll =
        state.ok && state.value === 'running' ? stateChangeCount : null;
      done(state);
    });
  }

  tryMarkCopiesCurrent(done: () => void): void {
    this.#disks.recordImagesAsCurrent(done);
  }

  images(done: Completion<readonly OpenImage[]>): void {
    this.#domain.run(this.#readWritableImages(), done);
  }

  /** Always null: dwcp cannot see the workload inside a VM. */
  workload(done: Completion<WorkloadReport | null>): void {
    this.#domain.host.later(() => done(succeeded(null)));
  }

  dirtyRate(done: Completion<number>): void {
    this.#domain.run(measureDirtyRate(this.#domain, this.#domain.host.clock), done);
  }

  lastScanMs(): number {
    return this.#domain.host.ram.lastScanMs?.(this.#domain.pid) ?? 0;
  }

  /** Begin has checked the domain in `describe`, and its job blocks changes during a hold. */
  preflight(_: PreflightOptions, done: Completion<void>): void {
    this.#domain.run(
      qmpSequenceSteps(this.#domain, checkMigratableRunState(this.reference.name)),
      done,
    );
  }

  unfreeze(done: Completion<void>): void {
    this.parking.resume(
      (resumed) => this.#runSerialized(this.#finishOrUndoMigration(false), resumed),
      done,
    );
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#runSerialized(this.#finishOrUndoMigration(true), (takeOverOutcome) =>
      done(takeOverOutcome.ok ? succeeded(this) : takeOverOutcome),
    );
  }

  openOutgoing(options: OutgoingOptions<DomainLaunch>, done: Completion<OutgoingMigration>): void {
    this.#runUnparked('migrate', this.#openOutgoing(options), done);
  }

  fault(done: Completion<VmFault | null>): void {
    this.#domain.run(this.#readFault(), done);
  }

  powerOff(done: Completion<void>): void {
    this.#domain.run(pressPowerButton(this.#domain), done);
  }

  save(done: Completion<void>): void {
    this.#runSerialized(this.#save(), done);
  }

  saveParked(options: ParkedSaveOptions, done: Completion<void>): void {
    this.#domain.run(saveParkedDomain(this.#domain, this.parking, options), done);
  }

  pause(done: Completion<void>): void {
    const { id } = this.#domain;
    this.#domain.ask((libvirt, next) => libvirt.suspend(id, next), done);
  }

  unpause(done: Completion<void>): void {
    this.#runUnparked('resume', unpauseDomain(this.#domain), done);
  }

  kill(done: Completion<void>): void {
    this.#removeDomain(false, done);
  }

  destroySource(done: Completion<void>): void {
    this.#removeDomain(true, done);
  }

  /** Does not wait for its turn: a reclaim may be waiting for libvirtd, and ends with QEMU. */
  #removeDomain(isSource: boolean, done: Completion<void>): void {
    this.#isKilled = true;
    this.#domain.run(removeDomain(this.#domain, isSource), (removed) => {
      this.#domain.exitError();
      done(removed);
    });
  }

  detach(): void {
    this.#domain.detach();
  }

  release(done: Completion<void>): void {
    this.#runSerialized(this.#stopManaging(), done);
  }

  *#state(): Steps<GuestState> {
    const domain = this.#domain;
    const exitError = domain.exitError();
    if (exitError !== null) throw exitError;
    if (domain.isFrozen()) {
      domain.job?.replaceDeadKeeper(domain.host, domain.id);
      return 'fenced';
    }
    if (this.parking.isLatched) return this.parking.presumedState;
    const isRunning = (yield* readState(domain)).state === 'running';
    this.parking.onPolled(isRunning);
    const { outgoing, incoming } = domain.record;
    // A VM that runs was never frozen, or is known to be ours. So an earlier agent's job may end.
    const hasLeftoverMigration = isRunning
      ? (outgoing ?? incoming) !== undefined
      : incoming?.hasArrived === true;
    const isIdle = this.#isIdle;
    if (isIdle && hasLeftoverMigration)
      this.#runSerialized(this.#finishOrUndoMigration(false), () => {});
    else if (isIdle && isRunning && this.memory === null)
      this.#runSerialized(this.#detectRamDataPath(), () => {});
    if (isIdle) this.#restoreSnapshotsSoon();
    return isRunning ? 'running' : 'paused';
  }

  /**
   * Asks QEMU, because libvirt notices no hang, and forgets the reason for a pause in a migration.
   * A QEMU that is frozen, or may soon be, would keep libvirtd waiting.
   */
  *#readFault(): Steps<VmFault | null> {
    const domain = this.#domain;
    if (!this.#isMigrating && !domain.isFrozen()) this.#lastFault = yield* readFault(domain);
    return this.#lastFault;
  }

  *#detectRamDataPath(): Steps<void> {
    yield* this.#memory.choosePath(parseXml(yield* this.#readXml(0)));
    this.#domain.host.disks.contents?.prefetchBootFileHashes(this.#domain.pid);
  }

  *#readWritableImages(): Steps<readonly OpenImage[]> {
    const xml = yield* this.#readXml(0);
    // libvirtd answers for a domain that is off too.
    const exitError = this.#domain.exitError();
    if (exitError !== null) throw exitError;
    if (this.#consoles === null) {
      this.#consoles = consoleUrlsOf(parseXml(xml));
      // The VM's status is renewed only after a change.
      if (this.#consoles.length > 0) this.#stateChangeCountAtLastPoll = null;
    }
    const declared = this.#domain.record.sharedDisks ?? [];
    const source = `${JSON.stringify(declared)}${xml}`;
    if (this.#cachedImages?.source !== source)
      this.#cachedImages = { source, images: writableImagesOf(parseXml(xml), declared) };
    return this.#cachedImages.images;
  }

  #readXml(flags: number): Steps<string> {
    const domain = this.#domain;
    return call((done) => domain.ask((libvirt, next) => libvirt.xml(domain.id, flags, next), done));
  }

  /** Completes or undoes the migration that the record describes. This host must own the VM. */
  *#finishOrUndoMigration(staysPaused: boolean): Steps<void> {
    const domain = this.#domain;
    const { incoming, outgoing } = domain.record;
    this.#isMigrating = false;
    if (incoming?.hasArrived)
      yield* tryCall((done) => domain.run(persistArrivedDomain(domain, incoming), done));
    else if (incoming !== undefined) yield* completeArrival(domain, incoming, staysPaused);
    else if (outgoing !== undefined) yield* this.#rollBackMigration(outgoing);
    else domain.thaw();
    const exitError = domain.exitError();
    if (exitError !== null && incoming === undefined) throw exitError;
    // The VM has arrived or resumed whatever becomes of these.
    this.#restoreSnapshotsSoon();
    if ((incoming ?? outgoing) !== undefined)
      yield* tryCall<void>((done) => this.#disks.recordImagesAsCurrent(done));
    if (outgoing !== undefined) yield* tryCall<void>((done) => this.#disks.removeLeftovers(done));
  }

  *#rollBackMigration(record: OutgoingDomainRecord): Steps<void> {
    try {
      yield* rollBackMigration(this.#domain, record);
    } finally {
      if (!this.#isKilled && !this.#domain.process.isAlive())
        this.#domain.run(restoreSnapshots(this.#domain), () => this.#domain.detach());
    }
  }

  /** In a turn of its own, so that it does not count as downtime. The next `state` tries again. */
  #restoreSnapshotsSoon(): void {
    const { host, id } = this.#domain;
    if (host.snapshots.has(id.uuid)) this.#runSerialized(this.#restoreSnapshots(), () => {});
  }

  *#restoreSnapshots(): Steps<void> {
    const { incoming, outgoing } = this.#domain.record;
    if ((incoming ?? outgoing) === undefined) yield* restoreSnapshots(this.#domain);
  }

  /** Checks that libvirt can migrate the domain, and leaves nothing behind. */
  *#dryRunBeginMigration(snapshots: readonly Snapshot[]): Steps<BeginMigrationResult> {
    const domain = this.#domain;
    const flags = SOURCE_MIGRATE_FLAGS & ~MIGRATE_FLAGS.changeProtection;
    const blockingSnapshots = snapshots.filter(({ kind }) => kind === 'snapshot');
    try {
      yield* stashSnapshotMetadata(domain, blockingSnapshots);
      return yield* call<BeginMigrationResult>((done) =>
        domain.ask((libvirt, next) => libvirt.beginMigration(domain.id, flags, next), done),
      );
    } finally {
      yield* restoreSnapshots(domain);
    }
  }

  *#describe(options: MigrationRequestOptions): Steps<GuestDescription<DomainLaunch>> {
    const domain = this.#domain;
    const { id } = domain;
    // Begin would wait for the job, and keep an abort waiting.
    if (this.#isMigrating || domain.isFrozen()) throw this.#migrationNotEndedError();
    // Without the hook, libvirt could take the shared images away from the destination.
    if (domain.host.hook.problem) throw domain.host.hook.problem;
    yield* refuseForeignJobs(domain);
    const snapshots = yield* readSnapshots(domain);
    const liveXml = yield* this.#readXml(0);
    const { xml, cookie } = yield* this.#dryRunBeginMigration(snapshots);
    this.#xmlAtLastDescribe = { xml, liveXml };
    const definition = yield* this.#readXml(DEFINITION_XML_FLAGS);
    const declaredShared = domain.record.sharedDisks ?? [];
    const live = parseXml(xml);
    const ram = yield* this.#memory.describe(live, options);
    const { firmwareState } = domain.host;
    const unopened = unopenedFilesOf(parseXml(definition), [live, parseXml(liveXml)]);
    yield* refuseUnopenedLocalFiles(firmwareState, unopened, declaredShared, options);
    const storage = yield* this.#disks.describe(live, declaredShared, options, unopened);
    const disks = storage.disks.copied.map(pickDiskDescription);
    const copied = disks.map(({ name }) => name);
    const metadata = yield* metadataLaunchFields(domain, snapshots, copied);
    const blocks = yield* call<readonly RamBlock[]>((done) =>
      domain.host.streams.findMemoryBlocks(domain, done),
    );
    const neighbor = storage.disks.shared.find(({ file }) => file === options.nvramNeighbor)?.file;
    const isNvramShared = isDeclaredShared(nvramOf(live) ?? '', declaredShared);
    const nvram = isNvramShared ? null : yield* readStateVersion(firmwareState, nvramOf(live));
    const sharedNvram =
      neighbor && (yield* copyLocalNvram(domain.host, [live, parseXml(definition)], neighbor));
    const description = {
      ...this.description,
      launch: {
        ...storage,
        ...ram.launch,
        ...metadata,
        uuid: id.uuid,
        xml,
        definition,
        cookie: cookieText(cookie),
        declaredShared,
        ...(nvram && { nvram }),
        ...(sharedNvram && { sharedNvram }),
        hasWritableDisks: writesToStorage(live),
      },
      ...(disks.length === 0 ? {} : { disks }),
    };
    return withMemoryLayout(description, blocks, ram.memoryBytes);
  }

  *#openOutgoing(options: OutgoingOptions<DomainLaunch>): Steps<OutgoingMigration> {
    const domain = this.#domain;
    // The log has just accepted this migration, which proves that this host owns the VM.
    yield* this.#finishOrUndoMigration(false);
    if (domain.record.incoming !== undefined) throw this.#migrationNotEndedError();
    domain.updateRecord({ sharedImages: sharedImagesOf(options.launch) });
    this.#isMigrating = true;
    const last = this.#xmlAtLastDescribe;
    const vm: SourceDomain = {
      domain,
      liveXmlAtDescribe: last !== null && last.xml === options.launch.xml ? last.liveXml : null,
      streamReason: this.memory?.reason ?? NO_DIRECT_PATH_REASON,
      reclaim: (done) => this.unfreeze(done),
      destroySource: (done) => this.destroySource(done),
    };
    const openDeviceMigration: DeviceStateMigrationOpener = (openCarrier, done) =>
      domain.run(DomainOutgoing.open(vm, options, openCarrier), done);
    const memory: Steps<OutgoingMigration> =
      options.endpoint.memory === 'direct'
        ? this.#memory.openDirect(options, openDeviceMigration)
        : DomainOutgoing.open(vm, options);
    mayRunLater(memory);
    try {
      return yield* call<OutgoingMigration>((done) =>
        this.#disks.openOutgoing(options, (opened) => domain.run(memory, opened), done),
      );
    } catch (error) {
      yield* tryCall((done) => domain.run(this.#finishOrUndoMigration(false), done));
      throw error;
    }
  }

  *#save(): Steps<void> {
    if (this.parking.isParked) throw parkedError(this.reference.name, 'save');
    const { incoming, outgoing } = this.#domain.record;
    // QEMU may still be set to leave out the RAM.
    if ((incoming ?? outgoing) !== undefined) throw this.#migrationNotEndedError();
    yield* saveMemory(this.#domain);
  }

  *#stopManaging(): Steps<void> {
    if (this.parking.isParked) throw parkedError(this.reference.name, 'release');
    yield* this.#finishOrUndoMigration(false);
    yield* restoreSnapshots(this.#domain);
    this.#domain.host.records.remove(this.reference.name);
    this.#domain.detach();
  }

  /** The domain stays defined, as after any shutdown. During a migration, its end decides. */
  *#cleanUpAfterExit(): Steps<void> {
    const { host, id, job, record, pid } = this.#domain;
    if (record.pid === pid) yield* endJob(host, id.name, job);
    if (!this.#isMigrating) this.#domain.detach();
  }

  #migrationNotEndedError(): DwcpError {
    const what = `libvirt has not yet ended the last migration of "${this.reference.name}"`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: 'Check the log of libvirtd, and try again.',
    });
  }

  /** Unparks outside the queue, because that may have to wait for a turn in it. */
  #runUnparked<T>(action: string, steps: Steps<T>, done: Completion<T>): void {
    mayRunLater(steps);
    if (!this.parking.isParked) return this.#runSerialized(steps, done);
    this.#domain.run(this.parking.requireUnparked(action), (unparked) =>
      unparked.ok ? this.#runSerialized(steps, done) : done(unparked),
    );
  }

  #runSerialized<T>(steps: Steps<T>, done: Completion<T>): void {
    mayRunLater(steps);
    const run = (): void =>
      this.#domain.run(steps, (outcome) => {
        this.#domain.countStateChange();
        this.#serialWorkQueue.shift();
        this.#serialWorkQueue[0]?.();
        done(outcome);
      });
    if (this.#serialWorkQueue.push(run) === 1) run();
  }
}
