/**
 * The source side of a domain's migration. Connects `DomainSource` to libvirtd and to a
 * `MigrationStreamCarrier`.
 */

import type {
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../ports/hypervisor.ts';
import {
  type BeginMigrationResult,
  MIGRATE_FLAGS,
  type MigrationPhaseInput,
} from '../../ports/libvirt/daemon.ts';
import type { StreamSocket } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { Digests } from '../../ports/memory.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../../ports/vmm/carrier.ts';
import type { RamDigestsWithCoverage, RamRescan } from '../../ports/vmm/ram.ts';
import type { ReturnPathSource, StreamedMemory } from '../../ports/vmm/stream.ts';
import { findDomainChange } from '../../protocols/libvirt/changes.ts';
import { definitionChecksum, withPersistentTpmXml } from '../../protocols/libvirt/definition.ts';
import { type DomainDisk, disksOf } from '../../protocols/libvirt/disks/domain-disks.ts';
import { filteredCookieOf, redirectsSpiceViewers } from '../../protocols/libvirt/launch.ts';
import {
  chooseChannelCount,
  isFastEnoughForChannels,
  type MultifdFacts,
} from '../../protocols/libvirt/multifd.ts';
import {
  DomainSource,
  type DomainSourceEffect,
  type DomainSourceInput,
  type DomainSourceTag,
} from '../../protocols/libvirt/source.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { fieldsOf, listOf, numberOrNull } from '../../protocols/vmm/answers.ts';
import { lateFileError } from '../../protocols/vmm/disks/late-snapshots.ts';
import type { Request } from '../../protocols/vmm/source/requests.ts';
import { streamProgress } from '../../protocols/vmm/source/stream-progress.ts';
import { DIRECT_DOWNTIME_LIMIT_MS } from '../../protocols/vmm/source/unshared-ram.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, type Outcome } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { attempt, call, type Steps, sleep, tryCall } from '../../util/steps.ts';
import { deduplicateWithOfferedDisks } from '../vmm/disks/references.ts';
import { StateMachineRunner } from '../vmm/machine-runner.ts';
import { refuseUndetectableMissedWrites, withMissedWritesInReport } from '../vmm/missed-writes.ts';
import { PendingRequests } from '../vmm/pending-requests.ts';
import { DEFINITION_XML_FLAGS } from './changed-definition.ts';
import { requireNvramUnchanged } from './disks/nvram.ts';
import { uncopiedFiles } from './disks/uncopied-files.ts';
import type { Domain } from './domain.ts';
import { MigrationJob } from './job.ts';
import { SOURCE_MIGRATE_FLAGS } from './removal.ts';
import { matchesDescribedSnapshots, readSnapshots, stashSnapshotMetadata } from './snapshots.ts';

export const QEMU_DEFAULT_DOWNTIME_MS = 300;
/** How much downtime SPICE viewers may add. A slower one has to connect again. */
const SPICE_HANDOVER_TIMEOUT_US = 500_000;
const SPICE_POLL_INTERVAL_MS = 5;

export interface SourceDomain {
  readonly domain: Domain;
  /** Why the RAM goes through QEMU's migration stream. */
  readonly streamReason: string;
  /** The live XML from when the domain was described, if this agent still has it. */
  readonly liveXmlAtDescribe: string | null;
  reclaim(done: Completion<void>): void;
  destroySource(done: Completion<void>): void;
}

interface MigrationResources {
  readonly job: MigrationJob;
  readonly cookie: Uint8Array;
  readonly socket: StreamSocket;
  readonly digests: RamDigestsWithCoverage | null;
  readonly rescan: RamRescan | undefined;
  readonly sendsSeparatePages: boolean;
  /** Of multifd; 0 for a single stream. */
  readonly channelCount: number;
  readonly disks: readonly DomainDisk[];
  readonly uncopiedDiskFiles: readonly string[];
  readonly openCarrier: (options: CarrierOptions) => MigrationStreamCarrier;
}

export class DomainOutgoing implements OutgoingMigration {
  readonly stream: StreamedMemory;
  readonly writes: OutgoingMigration['writes'];
  readonly returnPath: ReturnPathSource = this;
  readonly #vm: SourceDomain;
  readonly #options: OutgoingOptions<DomainLaunch>;
  readonly #resources: MigrationResources;
  readonly #streamCarrier: MigrationStreamCarrier;
  readonly #stopUsingOfferedDisks: () => void;
  readonly #machine: DomainSource;
  readonly #runner: StateMachineRunner<DomainSourceTag, DomainSourceInput, DomainSourceEffect>;
  readonly #pendingRequests = new PendingRequests();
  #isClosed = false;

  /**
   * Begins libvirt's job, which keeps operators from changing the domain. Perform waits for the
   * first `round` or `stopAndCopy`. A caller that sends the RAM itself brings its own carrier.
   * After a failure the caller must reclaim the domain.
   */
  static *open(
    vm: SourceDomain,
    options: OutgoingOptions<DomainLaunch>,
    openCustomCarrier?: (options: CarrierOptions) => MigrationStreamCarrier,
  ): Steps<DomainOutgoing> {
    const { domain } = vm;
    const { streams } = domain.host;
    const cookie = filteredCookieOf(options.endpoint);
    const settings = yield* call((done) => domain.execute('query-migrate-parameters', {}, done));
    const job = yield* beginMigrationJob(vm, options, settings);
    const xml = parseXml(options.launch.xml);
    // Only the live XML has the backing files that libvirt found in the images' headers.
    const liveXml = vm.liveXmlAtDescribe === null ? xml : parseXml(vm.liveXmlAtDescribe);
    const files = uncopiedFiles(liveXml, options.launch);
    const digests = openCustomCarrier
      ? null
      : yield* call<RamDigestsWithCoverage>((done) => streams.openDigests(domain, options, done));
    const rescan = digests
      ? digests.rescan
      : yield* call<RamRescan | undefined>((done) => streams.planVideoRescan(domain, done));
    const sendsSeparatePages =
      openCustomCarrier === undefined && options.endpoint.takesPages === true;
    if (options.verifies && !sendsSeparatePages) refuseUndetectableMissedWrites(digests);
    const isFast = isFastEnoughForChannels(options.link.codecPolicy(), options.maxBandwidth ?? 0);
    const channelCount =
      sendsSeparatePages && isFast ? yield* countChannels(domain, { domain: xml, settings }) : 0;
    const openCarrier = (carrierOptions: CarrierOptions): MigrationStreamCarrier => {
      if (sendsSeparatePages)
        return streams.openPageCarrier(carrierOptions, domain, options.digestKey);
      return openCustomCarrier?.(carrierOptions) ?? streams.openByteCarrier(carrierOptions);
    };
    const socket = streams.newSocket(domain.id.name);
    try {
      return new DomainOutgoing(vm, options, {
        job,
        cookie,
        socket,
        digests,
        rescan,
        sendsSeparatePages,
        channelCount,
        disks: disksOf(xml),
        uncopiedDiskFiles: files,
        openCarrier,
      });
    } catch (error) {
      socket.remove();
      throw error;
    }
  }

  private constructor(
    vm: SourceDomain,
    options: OutgoingOptions<DomainLaunch>,
    resources: MigrationResources,
  ) {
    const { domain } = vm;
    const { clock } = domain.host;
    const { link, transferId, epoch, profile, endpoint } = options;
    this.stream = {
      reason: endpoint.reason ?? vm.streamReason,
      comparesBefore: !resources.sendsSeparatePages,
      uncompared: resources.digests?.coverageWarning ?? null,
    };
    this.#vm = vm;
    this.#options = options;
    this.#resources = resources;
    const limitMs = endpoint.memory === 'direct' ? DIRECT_DOWNTIME_LIMIT_MS : options.maxDowntimeMs;
    this.#machine = new DomainSource(domain.id.name, limitMs, resources.disks);
    this.#runner = new StateMachineRunner({
      machine: { step: (input) => this.#machine.step({ ...input, nowUs: clock.nowUs() }) },
      process: domain,
      clock,
      perform: (effect) => this.#perform(effect),
    });
    const onFailure = (error: DwcpError): void => this.#runner.send({ type: 'broke', error });
    const listenPath = resources.socket.path;
    // The end of QEMU's stream comes before Perform returns, and so is too early for the freeze.
    const carrierOptions = { link, transferId, epoch, profile, listenPath, onWritten: () => {} };
    this.#streamCarrier = resources.openCarrier({
      ...carrierOptions,
      ramBlocks: options.launch.memoryBlocks,
      rescan: resources.rescan,
      channelCount: resources.channelCount,
      onFailure,
    });
    this.writes = this.#streamCarrier.writes;
    this.#stopUsingOfferedDisks = deduplicateWithOfferedDisks(
      options,
      resources.uncopiedDiskFiles,
      options.memoryBytes ?? domain.memoryBytes,
    );
    resources.job.onLost = onFailure;
    this.#runner.listen();
  }

  round(done: Completion<RoundReport>): void {
    this.#request({ type: 'round' }, done);
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#request({ type: 'throttle', percent }, done);
  }

  progress(): TransferProgress {
    return streamProgress(this.#machine.info, this.#streamCarrier.counters(), PAGE_BYTES);
  }

  /** Completes when Perform has returned. */
  stopAndCopy(done: Completion<RoundReport>): void {
    this.#stopUsingOfferedDisks();
    // The switchover does not wait for this. An edit that it misses is set aside at the undefine.
    this.#vm.domain.run(this.#failIfEdited(), () => {});
    const checkNvramIfPaused: Completion<RoundReport> = (report) => {
      const { domain } = this.#vm;
      const { launch } = this.#options;
      if (!report.ok || !report.value.staysPaused || !launch.nvram) return done(report);
      domain.run(requireNvramUnchanged(domain.host.firmwareState, launch), (checked) =>
        done(checked.ok ? report : checked),
      );
    };
    this.#request(
      { type: 'stopAndCopy' },
      withMissedWritesInReport(this.#streamCarrier, this.#resources.digests, checkNvramIfPaused),
    );
  }

  freezeForSwitchover(done: Completion<void>): void {
    const { id, process } = this.#vm.domain;
    // Read before QEMU is asked about its disks, so that no snapshot falls between the two.
    const knownFiles = new Set(process.openFiles());
    this.#request<void>({ type: 'freezeForSwitchover' }, (outcome) => {
      const error = outcome.ok ? lateFileError(id.name, knownFiles, process.openFiles()) : null;
      done(error === null ? outcome : failed(error));
    });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const { digests } = this.#resources;
    assert(digests !== null, 'whoever sends the RAM also digests it');
    digests.read(firstPage, pageCount, done);
  }

  abort(done: Completion<void>): void {
    this.detach();
    this.#vm.reclaim(done);
  }

  destroySource(done: Completion<void>): void {
    this.detach();
    this.#vm.destroySource(done);
  }

  detach(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#runner.send({ type: 'close' });
    this.#runner.stopListeningToQemu();
    this.#stopUsingOfferedDisks();
    this.#streamCarrier.close();
    this.#resources.digests?.close();
    this.#resources.socket.remove();
    this.#cancelPendingRequests();
  }

  writeReturn(bytes: Uint8Array): void {
    this.#runner.send({ type: 'returned', bytes });
  }

  /** libvirt's job blocks every change but `virsh edit`, and the destination has the old definition. */
  *#failIfEdited(): Steps<void> {
    const { domain, liveXmlAtDescribe } = this.#vm;
    const { id } = domain;
    const described = this.#options.launch.definition;
    const current = yield* call<string>((done) =>
      domain.ask((libvirt, next) => libvirt.xml(id, DEFINITION_XML_FLAGS, next), done),
    );
    if (current === described || this.#isClosed) return;
    const change = findDomainChange(
      withPersistentTpmXml(described),
      withPersistentTpmXml(current),
      liveXmlAtDescribe,
    );
    if (change === null) return;
    const error = domainChangedError(id.name, `its definition differs at ${change}`);
    this.#runner.send({ type: 'broke', error });
  }

  #request<T>(input: DomainSourceInput & { readonly type: Request }, done: Completion<T>): void {
    this.#pendingRequests.add(input.type, done);
    if (this.#isClosed) this.#cancelPendingRequests();
    else this.#runner.send(input);
  }

  #answer(request: Request, outcome: Outcome<unknown>): void {
    const done = this.#pendingRequests.take(request);
    this.#vm.domain.host.later(() => done?.(outcome));
  }

  #cancelPendingRequests(): void {
    const { id, host } = this.#vm.domain;
    this.#pendingRequests.cancel(id.name, host);
  }

  #perform(effect: DomainSourceEffect): void {
    const { domain } = this.#vm;
    const { job, cookie } = this.#resources;
    const answer =
      (tag: DomainSourceTag): Completion<unknown> =>
      (outcome) =>
        this.#runner.send({ type: 'answer', tag, outcome });
    switch (effect.type) {
      case 'done':
        return this.#answer(effect.request, effect.outcome);
      case 'fail':
        return this.#options.onFailure(effect.error);
      case 'readState':
        return job.connection.state(domain.id, answer(effect.tag));
      case 'recordRunning':
        return answer(effect.tag)(attempt(() => recordWasRunning(domain, effect.wasRunning)));
      case 'perform': {
        const phase = performPhaseOf(this.#resources);
        return job.connection.performMigration(domain.id, phase, (performOutcome) => {
          if (performOutcome.ok && redirectsSpiceViewers(cookie))
            domain.run(awaitSpiceHandover(domain), answer(effect.tag));
          else answer(effect.tag)(performOutcome);
        });
      }
      case 'suspended':
        job.isVmSuspended = true;
        return;
      case 'performed':
        return this.#options.onWritten();
      case 'writeReturn':
        return this.#streamCarrier.writeReturn(effect.bytes);
      case 'measure': {
        const undeliveredBytes = this.#streamCarrier.counters().waitingBytes;
        const measurement = { nowUs: domain.host.clock.nowUs(), undeliveredBytes };
        return this.#runner.send({ type: 'measured', measurement });
      }
      case 'readToEnd':
        return this.#streamCarrier.readToEnd();
      case 'drain':
        return this.#streamCarrier.drain(() => {
          if (!this.#isClosed) this.#runner.send({ type: 'drained' });
        });
      case 'throttle':
        return domain.throttle(effect, answer(effect.tag));
      case 'liftThrottle':
        return domain.liftThrottle();
    }
  }
}

function* beginMigrationJob(
  vm: SourceDomain,
  options: OutgoingOptions<DomainLaunch>,
  settings: unknown,
): Steps<MigrationJob> {
  const { domain, liveXmlAtDescribe } = vm;
  const { host, id } = domain;
  const downtimeLimitMs =
    numberOrNull(fieldsOf(settings)['downtime-limit']) ?? QEMU_DEFAULT_DOWNTIME_MS;
  const outgoing = {
    wasRunning: false,
    downtimeLimitMs,
    definitionChecksum: definitionChecksum(options.launch.definition),
  };
  const snapshots = yield* readSnapshots(domain);
  if (!matchesDescribedSnapshots(snapshots, options.launch))
    throw domainChangedError(id.name, 'its snapshots or checkpoints differ');
  const job = yield* MigrationJob.open(host, id, { outgoing });
  domain.job = job;
  yield* stashSnapshotMetadata(domain, snapshots);
  const { xml } = yield* call<BeginMigrationResult>((done) =>
    job.connection.beginMigration(id, SOURCE_MIGRATE_FLAGS, done),
  );
  const change = findDomainChange(options.launch.xml, xml, liveXmlAtDescribe);
  if (change === null) return job;
  throw domainChangedError(id.name, `its XML differs at ${change}`);
}

function* countChannels(
  domain: Domain,
  facts: Omit<MultifdFacts, 'version' | 'coreCount'>,
): Steps<number> {
  const coreCount = domain.host.streams.multifdCoreCount;
  if (coreCount === undefined || domain.hasTriedChannels) return 0;
  const version = yield* call((done) => domain.execute('query-version', {}, done));
  const count = chooseChannelCount({ ...facts, version, coreCount });
  domain.hasTriedChannels = count > 0;
  return count;
}

function performPhaseOf({ socket, cookie, channelCount }: MigrationResources): MigrationPhaseInput {
  const parameters = { migrate_uri: socket.uri };
  if (channelCount === 0) return { parameters, cookie, flags: SOURCE_MIGRATE_FLAGS };
  return {
    parameters: { ...parameters, 'parallel.connections': channelCount },
    cookie,
    flags: SOURCE_MIGRATE_FLAGS | MIGRATE_FLAGS.parallel,
  };
}

function domainChangedError(name: string, difference: string): DwcpError {
  const what = `the domain "${name}" was changed after its migration began: ${difference}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Migrate it again.' });
}

/** A viewer takes its session from the source QEMU, which cannot send it once it is frozen. */
function* awaitSpiceHandover(domain: Domain): Steps<void> {
  const { clock } = domain.host;
  const endUs = clock.nowUs() + SPICE_HANDOVER_TIMEOUT_US;
  for (; clock.nowUs() < endUs; yield* sleep(clock, SPICE_POLL_INTERVAL_MS)) {
    const spice = yield* tryCall((done) => domain.execute('query-spice', {}, done));
    if (!spice.ok || listOf(fieldsOf(spice.value)['channels']).length === 0) return;
  }
}

function recordWasRunning(domain: Domain, wasRunning: boolean): void {
  const { outgoing } = domain.record;
  if (outgoing === undefined)
    throw new DwcpError(
      'ERR_DWCP_STORAGE',
      `the stored record of "${domain.id.name}" no longer lists its outgoing migration`,
    );
  domain.updateRecord({ outgoing: { ...outgoing, wasRunning } });
}
