/**
 * The destination side of a domain's migration. libvirt starts the destination QEMU in Prepare, and
 * its job keeps that QEMU paused until Finish, which `DomainGuest` sends after the commit.
 */

import type { Timer } from '../../ports/clock.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
  VmmIncoming,
} from '../../ports/hypervisor.ts';
import {
  type DomainId,
  type DomainState,
  type LibvirtConnection,
  MIGRATE_FLAGS,
  type Snapshot,
} from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost, StreamSocket } from '../../ports/libvirt/host.ts';
import type { DomainLaunch } from '../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { Digests, DigestTable } from '../../ports/memory.ts';
import type { ByteReceiveEvent, SharedStorageOffer } from '../../ports/transport.ts';
import type { MigrationStreamFeeder } from '../../ports/vmm/feeder.ts';
import type { RamDigests } from '../../ports/vmm/ram.ts';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { withPersistentTpm } from '../../protocols/libvirt/definition.ts';
import { disksOf } from '../../protocols/libvirt/disks/domain-disks.ts';
import { emulatedTpms } from '../../protocols/libvirt/files.ts';
import { withMigrationId } from '../../protocols/libvirt/hook.ts';
import { baseMemoryBytes, cookieText, filterCookie } from '../../protocols/libvirt/launch.ts';
import { formatXml, parseXml } from '../../protocols/libvirt/xml.ts';
import { ReturnPathFilter } from '../../protocols/vmm/return-path.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { attempt, call, type Steps, tryCall } from '../../util/steps.ts';
import type { ArrivingMemory } from '../vmm/direct/arriving.ts';
import { DeviceStatePipe } from '../vmm/direct/device-pipe.ts';
import { offerDisksForDeduplication } from '../vmm/disks/references.ts';
import { checkHostNeedsAtCutover } from './admission.ts';
import { type RamChoiceWithWarnings, tryReceiveRamDirectly } from './direct/incoming.ts';
import { sharedImagesOf } from './disks/source.ts';
import { uncopiedFiles } from './disks/uncopied-files.ts';
import { buildDomainReference, Domain } from './domain.ts';
import { DomainGuest } from './guest.ts';
import { endAllJobs, endJob, MigrationJob } from './job.ts';
import { applyReceivedMetadata } from './metadata.ts';
import { dropOldSnapshots } from './mirrored-snapshots.ts';
import { jobLostError } from './run-state.ts';

const QEMU_EXIT_POLL_INTERVAL_US = 200_000;

interface PreparedDomain {
  readonly socket: StreamSocket;
  /** Null if the RAM comes in QEMU's stream. */
  readonly memory: ArrivingMemory | null;
  readonly cookie: string;
  /** The disks that the destination may read memory pages from. They have passed the allow list. */
  readonly files: readonly string[];
  readonly warnings: MigrationWarnings;
}

export function* prepareDomain(
  host: LibvirtDriverHost,
  options: IncomingOptions<DomainLaunch>,
  {
    definition,
    snapshots,
  }: { readonly definition: XmlElement; readonly snapshots: readonly Snapshot[] },
  { liveDomain, sharedRamChange, warnings }: RamChoiceWithWarnings,
): Steps<DomainIncoming> {
  const { name, launch } = options.description;
  const { uuid, cookie: sourceCookie, declaredShared: sharedDisks } = launch;
  const cookie = filterCookie(sourceCookie);
  // Another domain of this name may have started while the disks were being prepared.
  refuseIfDomainActive(host, name);
  yield* endAllJobs(host, name);
  const id = { name, uuid };
  const incoming = { definition: formatXml(definition), isFinishing: false };
  const job = yield* MigrationJob.open(host, id, {
    incoming,
    outgoing: undefined,
    pid: undefined,
    sharedDisks,
    sharedImages: sharedImagesOf(launch),
  });
  let socket: StreamSocket | null = null;
  let memory: ArrivingMemory | null = null;
  let stopProgressWatch: (() => void) | undefined;
  try {
    yield* removeLeftoverDomain(host, job.connection, id, snapshots);
    // libvirt deletes the TPM state of a transient domain that fails to arrive, even a shared one.
    if (emulatedTpms(liveDomain).length > 0)
      yield* call<DomainId>((done) => job.connection.define(incoming.definition, done));
    socket = host.streams.newSocket(name);
    const destination_xml = formatXml(
      withMigrationId(withPersistentTpm(liveDomain), options.migrationId),
    );
    const parameters = { destination_xml, migrate_uri: socket.uri };
    const phase = { parameters, cookie, flags: MIGRATE_FLAGS.live };
    stopProgressWatch = host.watchQemuStartProgress?.(name, options.onProgress);
    const replyCookie = yield* call<Uint8Array>((done) =>
      job.connection.prepareMigration(phase, done),
    );
    yield* applyReceivedMetadata(host, launch, snapshots);
    const qemu = host.findQemu(name, uuid);
    if (qemu === null || job.connectionLossError !== null) throw jobLostError(name);
    const domain = new Domain(host, buildDomainReference(id, qemu, baseMemoryBytes(liveDomain)));
    domain.job = job;
    domain.updateRecord({ pid: qemu.pid });
    if (sharedRamChange === 'gains' || sharedRamChange === 'keeps')
      host.ram.restrictRamFiles(qemu.pid);
    const files = uncopiedFiles(yield* withDetectedChains(job, id, liveDomain), launch);
    memory = tryReceiveRamDirectly(host.ram, qemu.pid, liveDomain, options);
    return new DomainIncoming(domain, options, {
      socket,
      memory,
      cookie: cookieText(replyCookie),
      files,
      warnings,
    });
  } catch (error) {
    memory?.close();
    socket?.remove();
    yield* tryCall<void>((done) =>
      job.connection.finishMigration(name, MIGRATE_FLAGS.live, true, done),
    );
    yield* endJob(host, name, job);
    host.records.remove(name);
    host.snapshots.remove(uuid);
    throw error;
  } finally {
    stopProgressWatch?.();
  }
}

/** libvirt adds the backing files that QEMU has opened. The allow list has followed the same headers. */
function* withDetectedChains(job: MigrationJob, id: DomainId, sent: XmlElement): Steps<XmlElement> {
  if (disksOf(sent).every(({ format }) => format === 'raw')) return sent;
  return parseXml(yield* call<string>((done) => job.connection.xml(id, 0, done)));
}

/** An earlier stay may have left saved memory, which the next start would restore over newer disks. */
function* removeLeftoverDomain(
  host: LibvirtDriverHost,
  libvirt: LibvirtConnection,
  id: DomainId,
  arriving: readonly Snapshot[],
): Steps<void> {
  const isDefined = function* (): Steps<boolean> {
    const existingDomain = yield* call<DomainId | null>((done) => libvirt.lookup(id.name, done));
    return existingDomain?.uuid === id.uuid;
  };
  if (!(yield* isDefined())) return;
  if ((yield* call<DomainState>((done) => libvirt.state(id, done))).state !== 'off') return;
  yield* dropOldSnapshots(host, libvirt, id, arriving);
  const undefineOutcome = yield* tryCall<void>((done) => libvirt.undefine(id, done));
  if (undefineOutcome.ok || !(yield* isDefined())) return;
  const what = `the destination cannot drop its old definition of "${id.name}": ${undefineOutcome.error.message}`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Remove it there with: ${shell`virsh undefine ${id.name} --keep-nvram --keep-tpm --managed-save`}`,
  });
}

export function refuseIfDomainActive(host: LibvirtDriverHost, name: string): void {
  if (host.findQemu(name) === null) return;
  const what = `a libvirt domain named "${name}" is already active at the destination`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'See it there with: virsh list' });
}

export class DomainIncoming implements IncomingGuest {
  readonly vmm: VmmIncoming = this;
  readonly endpoint: IncomingEndpoint;
  readonly reference: GuestReference;
  readonly warnings: MigrationWarnings;
  readonly #domain: Domain;
  readonly #guest: DomainGuest;
  readonly #options: IncomingOptions<DomainLaunch>;
  readonly #socket: StreamSocket;
  readonly #memory: ArrivingMemory | null;
  readonly #streamFeeder: MigrationStreamFeeder;
  readonly #diskDeduplicationOffer: SharedStorageOffer;
  readonly #returnPath = new ReturnPathFilter();
  #exitPollTimer: Timer | null = null;
  #failure: DwcpError | null = null;
  #hasLoadedVmState = false;
  #isClosed = false;
  /** The digests of the pages as they arrived, for verification after the VM has resumed. */
  #receivedPageDigests: DigestTable | null = null;
  #ramDigestReader: RamDigests | null = null;

  /** Throws when the link is closed. */
  constructor(
    domain: Domain,
    options: IncomingOptions<DomainLaunch>,
    { socket, memory, cookie, files, warnings }: PreparedDomain,
  ) {
    const { streams } = domain.host;
    this.reference = domain.reference;
    this.warnings = warnings;
    this.#domain = domain;
    this.#guest = new DomainGuest(domain, memory !== null);
    this.#options = options;
    this.#socket = socket;
    this.#memory = memory;
    // Perform returns only once the source QEMU has heard that the VM is loaded.
    this.#returnPath.releaseLoadedMessage();
    const onEvent = (event: ByteReceiveEvent): void => this.#onReceiveEvent(event);
    // A QEMU that drops its stream too early also exits, which is noticed.
    const feederOptions = {
      incoming: options,
      qemuSocketPath: socket.path,
      onEvent,
      onLost: () => {},
    };
    this.#streamFeeder = memory
      ? new DeviceStatePipe(feederOptions, socket.path)
      : streams.openStreamFeeder(feederOptions, domain.pid);
    const takesPages = this.#streamFeeder.acceptsSeparatePages === true;
    const offer = memory
      ? ({ memory: 'direct', isEmpty: memory.wasRamUntouched } as const)
      : { takesPages, reason: warnings.streamReason };
    this.#diskDeduplicationOffer = offerDisksForDeduplication(options, files);
    this.#diskDeduplicationOffer.allow(files);
    this.endpoint = {
      ...offer,
      keptDisks: this.#diskDeduplicationOffer.secrets,
      pageSharingKey: options.link.pageSharing?.key,
      cookie,
    };
    if (domain.job !== null) domain.job.onLost = () => this.#fail(jobLostError(domain.id.name));
    this.#watchQemu();
  }

  recheckAdmission(done: Completion<void>): void {
    this.#domain.run(checkHostNeedsAtCutover(this.#domain), done);
  }

  /** The source says "copied" only after Perform has returned, so there is nothing to wait for. */
  loaded(done: Completion<void>): void {
    const error = this.#failure ?? this.#domain.exitError();
    if (error !== null) return this.#answer(done, failed(error));
    if (this.#memory === null) return this.#answer(done, succeeded(undefined));
    this.#memory.finishReceiving((outcome) => this.#answer(done, outcome));
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    if (this.#memory !== null && !this.#isClosed)
      return this.#memory.digests(firstPage, pageCount, (read) => this.#answer(done, read));
    const receivedDigests = this.#isClosed
      ? this.#receivedPageDigests
      : this.#streamFeeder.fedPageDigests();
    if (receivedDigests !== null)
      return this.#answer(
        done,
        attempt(() => receivedDigests(firstPage, pageCount)),
      );
    const { host, pid, record } = this.#domain;
    if (!this.#isClosed && record.incoming?.isFinishing === false) {
      this.#ramDigestReader ??= host.streams.openDestinationDigests(pid, this.#options);
      return this.#ramDigestReader.read(firstPage, pageCount, done);
    }
    const what =
      "the VM's memory cannot be compared with the source: dwcp could not read the pages in QEMU's migration stream";
    const hint =
      'The VM runs at the destination; only its verification is missing. Use --verify strict to verify before the switchover.';
    this.#answer(done, failed(new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint })));
  }

  resume(done: Completion<Guest>): void {
    this.#saveReceivedPageDigests();
    this.#guest.unfreeze((resumed) => {
      this.#close();
      done(resumed.ok ? succeeded(this.#guest) : resumed);
    });
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#saveReceivedPageDigests();
    this.#guest.arrivePaused((arrived) => {
      this.#close();
      done(arrived);
    });
  }

  lendPages(): void {
    this.#memory?.lendPages();
  }

  detach(): void {
    this.#close();
    this.#guest.detach();
  }

  discard(done: Completion<void>): void {
    // The stream is cut last: a QEMU that exits by itself makes libvirt take back its images.
    this.#failure ??= new DwcpError('ERR_DWCP_CANCELLED', 'the migration was aborted');
    this.#guest.kill((killed) => {
      this.#close();
      done(killed);
    });
  }

  #saveReceivedPageDigests(): void {
    if (this.#options.verify !== 'after') return;
    this.#receivedPageDigests =
      this.#memory?.receivedDigests() ?? this.#streamFeeder.fedPageDigests();
  }

  #onReceiveEvent(event: ByteReceiveEvent): void {
    if (event.type === 'failed' && !this.#hasLoadedVmState) return this.#fail(event.error);
    if (event.type !== 'return') return;
    const step = attempt(() => this.#returnPath.push(event.bytes));
    if (!step.ok) return this.#fail(step.error);
    this.#hasLoadedVmState = step.value.isVmLoaded;
    if (step.value.bytesToForward.length > 0)
      this.#streamFeeder.sendToSource(step.value.bytesToForward);
  }

  #watchQemu(): void {
    const { clock } = this.#domain.host;
    this.#exitPollTimer = clock.setTimer(clock.nowUs() + QEMU_EXIT_POLL_INTERVAL_US, () => {
      const exitError = this.#domain.exitError();
      if (exitError === null) this.#watchQemu();
      else this.#fail(exitError);
    });
  }

  #fail(error: DwcpError): void {
    if (this.#isClosed || this.#failure !== null) return;
    this.#failure = error;
    this.#options.onFailure(error);
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#exitPollTimer?.cancel();
    this.#streamFeeder.close();
    this.#diskDeduplicationOffer.close();
    this.#memory?.close();
    this.#ramDigestReader?.close();
    this.#socket.remove();
  }

  #answer<T>(done: Completion<T>, outcome: Outcome<T>): void {
    this.#domain.host.later(() => done(outcome));
  }
}
