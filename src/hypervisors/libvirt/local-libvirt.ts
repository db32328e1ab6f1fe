/** Reads, defines and starts the domains of this host's libvirt, for adoption, starts and failover. */

import type { Clock } from '../../ports/clock.ts';
import type {
  ActiveDomain,
  DomainHook,
  DomainOverlay,
  DomainSpec,
  DomainStartOptions,
  DroppedSpec,
  InstallOptions,
  ListedDomain,
  LocalDomain,
  LocalLibvirt,
} from '../../ports/domains.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type {
  DomainId,
  DomainState,
  LIST_FILTERS,
  LibvirtConnection,
  LibvirtDaemon,
  Snapshot,
} from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import type { FindUnmetNeeds } from '../../ports/vmm/needs.ts';
import { definitionChecksum, writableFilesOfSpec } from '../../protocols/libvirt/definition.ts';
import { withNvram } from '../../protocols/libvirt/shared-nvram.ts';
import { formatXml, parseXml } from '../../protocols/libvirt/xml.ts';
import { missingStateError } from '../../protocols/vms/lost-state.ts';
import { type Completion, DwcpError, succeeded } from '../../util/errors.ts';
import { attempt, call, runSteps, type Steps, sleep, tryCall, trySteps } from '../../util/steps.ts';
import { checkHostNeedsAtStart } from './admission.ts';
import { DEFINITION_XML_FLAGS, keepDefinitionIfChanged } from './changed-definition.ts';
import { copyLocalNvram } from './disks/nvram.ts';
import { dropOldSnapshots, MirroredSnapshots, type SnapshotHost } from './mirrored-snapshots.ts';
import { restoreMemory } from './restore.ts';
import { unpackSnapshots } from './snapshots.ts';

/** Searches in the background, because storage may be slow or away. */
export interface OverlaySearch {
  /** What the last finished search found on top of the domain's disks. */
  lastFoundOverlays(name: string): readonly DomainOverlay[] | undefined;
  /** Searches again. Without disks, it forgets the domain. */
  search(name: string, disks: readonly string[]): void;
}

export interface LocalLibvirtDependencies
  extends SnapshotHost,
    Pick<
      LocalLibvirt,
      'declareSharedDisks' | 'activeDomains' | 'retryOrphanCleanup' | 'savedMemories'
    > {
  readonly clock: Clock;
  readonly daemon: LibvirtDaemon;
  readonly hook: DomainHook;
  readonly findUnmetNeeds: FindUnmetNeeds;
  readonly findQemu: LibvirtDriverHost['findQemu'];
  readonly memoryFiles: LibvirtDriverHost['memoryFiles'];
  readonly records: Pick<LibvirtDriverHost['records'], 'read'>;
  readonly watchQemuStartProgress?: LibvirtDriverHost['watchQemuStartProgress'];
  readonly copyNvramBeside?: LibvirtDriverHost['copyNvramBeside'];
  readonly isPresent: () => boolean;
  /** Whether the domain has a managed save image. */
  readonly isSaved: (name: string, done: Completion<boolean>) => void;
  /** Keeps that image under a name that libvirt ignores, and tells the operator. */
  readonly moveSavedMemoryAside: (name: string, done: Completion<void>) => void;
  /** Whether the domain had a QEMU when libvirt's daemon stopped. */
  readonly wasActiveAtDaemonStop: (name: string) => boolean;
  readonly savesAtShutdown?: () => boolean;
  /** Absent if the host has no real files. */
  readonly overlays?: OverlaySearch;
  readonly attach: (name: string, sharedDisks: readonly string[], done: Completion<Guest>) => void;
  readonly checkXml: LibvirtDriverHost['checkXml'];
  /** Fails if the domain must not use the files that a definition from another host names. */
  readonly checkFilesAllowed: (name: string, spec: DomainSpec, done: Completion<void>) => void;
}

const ATTACH_POLL_INTERVAL_MS = 100;
/** Restoring a saved VM can take long. After this, the periodic look takes the domain over. */
const START_TIMEOUT_US = 60_000_000;

export class HostLibvirt implements LocalLibvirt {
  readonly hook: DomainHook;
  readonly savedMemories: LocalLibvirt['savedMemories'];
  readonly isPresent: () => boolean;
  readonly declareSharedDisks: LocalLibvirt['declareSharedDisks'];
  readonly retryOrphanCleanup: () => void;
  readonly keepDefinition: LocalLibvirt['keepDefinition'];
  readonly #dependencies: LocalLibvirtDependencies;
  readonly #snapshots: MirroredSnapshots;

  constructor(dependencies: LocalLibvirtDependencies) {
    this.#dependencies = dependencies;
    this.#snapshots = new MirroredSnapshots(dependencies);
    this.keepDefinition = dependencies.keepDefinition;
    this.hook = dependencies.hook;
    this.savedMemories = dependencies.savedMemories;
    this.declareSharedDisks = dependencies.declareSharedDisks;
    this.isPresent = dependencies.isPresent;
    this.retryOrphanCleanup = dependencies.retryOrphanCleanup;
  }

  mayBeRunning(name: string): boolean {
    const found = attempt(() => this.#dependencies.findQemu(name));
    return !found.ok || found.value !== null;
  }

  list(done: Completion<readonly ListedDomain[]>): void {
    this.#run(done, function* (libvirt) {
      const all = yield* call<readonly DomainId[]>((next) => libvirt.list('all', next));
      if (all.length === 0) return [];
      const transient = yield* uuidsOf(libvirt, 'transient');
      const paused = yield* uuidsOf(libvirt, 'paused');
      const off = yield* uuidsOf(libvirt, 'off');
      return all.map(({ name, uuid }): ListedDomain => {
        const state = off.has(uuid) ? 'off' : paused.has(uuid) ? 'paused' : 'running';
        return { name, uuid, state, ...(transient.has(uuid) && { isTransient: true }) };
      });
    });
  }

  requireSettled(name: string, done: Completion<void>): void {
    this.#run(done, function* (libvirt) {
      const domain = yield* lookup(libvirt, name);
      if (domain === null) return;
      const { state, pausedBy } = yield* call<DomainState>((next) => libvirt.state(domain, next));
      const isBusy =
        pausedBy === 'migration' ||
        !(yield* call<boolean>((next) => libvirt.isPersistent(domain, next))) ||
        (state !== 'off' && (yield* call<boolean>((next) => libvirt.hasJob(domain, next))));
      if (isBusy) throw domainBusyError(name);
    });
  }

  savesAtShutdown(): boolean {
    return this.#dependencies.savesAtShutdown?.() ?? false;
  }

  activeDomains(done: Completion<readonly ActiveDomain[]>): void {
    this.#dependencies.activeDomains(done);
  }

  read(name: string, done: Completion<LocalDomain | null>): void {
    const { isSaved, wasActiveAtDaemonStop, clock } = this.#dependencies;
    // A domain outlives a stopped daemon. With one, the attempt to connect says what is wrong.
    const mayExist = attempt(() => this.isPresent() || wasActiveAtDaemonStop(name));
    if (!mayExist.ok) clock.setTimer(clock.nowUs(), () => done(mayExist));
    else if (mayExist.value) this.#readFromDaemon(name, done);
    else
      isSaved(name, (saved) => {
        if (saved.ok && saved.value) this.#readFromDaemon(name, done);
        else done(saved.ok ? succeeded(null) : saved);
      });
  }

  #readFromDaemon(name: string, done: Completion<LocalDomain | null>): void {
    const { isSaved, overlays, records } = this.#dependencies;
    const mirrored = this.#snapshots;
    const found = overlays?.lastFoundOverlays(name);
    const read: typeof done = (outcome) => {
      const domain = outcome.ok ? outcome.value : null;
      attempt(() => overlays?.search(name, domain?.isActive ? writableFilesOfSpec(domain) : []));
      if (!domain?.isActive) return done(outcome);
      const record = records.read(name);
      const recordedSharedDisks = record === null ? undefined : (record.sharedDisks ?? []);
      done(succeeded({ ...domain, overlays: found, recordedSharedDisks }));
    };
    this.#run(read, function* (libvirt) {
      const domain = yield* lookup(libvirt, name);
      if (domain === null) return null;
      const xml = yield* call<string>((next) => libvirt.xml(domain, DEFINITION_XML_FLAGS, next));
      const autostart = yield* call<boolean>((next) => libvirt.autostart(domain, next));
      const isActive = (yield* stateOf(libvirt, name)).state !== 'off';
      const hasSavedMemory = yield* call<boolean>((next) => isSaved(name, next));
      const snapshots = yield* trySteps(mirrored.read(libvirt, domain));
      return { uuid: domain.uuid, xml, autostart, snapshots, isActive, isSaved: hasSavedMemory };
    });
  }

  find({ name, uuid }: DomainId, done: Completion<string | null>): void {
    const { isSaved } = this.#dependencies;
    this.#run(done, function* (libvirt) {
      const all = yield* call<readonly DomainId[]>((next) => libvirt.list('all', next));
      const found = all.find((each) => each.uuid === uuid);
      if (found !== undefined) return found.name;
      // An image belongs to whichever domain has its name.
      if (all.some((each) => each.name === name)) return null;
      return (yield* call<boolean>((next) => isSaved(name, next))) ? name : null;
    });
  }

  define(xml: string, done: Completion<void>): void {
    this.#run(done, function* (libvirt) {
      yield* call<DomainId>((next) => libvirt.define(xml, next));
    });
  }

  install(name: string, spec: DomainSpec, options: InstallOptions, done: Completion<void>): void {
    this.#run(done, (libvirt) => this.#install(libvirt, name, spec, options));
  }

  undefine(name: string, spec: DroppedSpec, done: Completion<void>): void {
    const dependencies = this.#dependencies;
    this.#run(done, function* (libvirt) {
      const domain = yield* lookup(libvirt, name);
      if (domain === null) return;
      yield* keepWhatOnlyThisHostHas(dependencies, libvirt, domain, spec);
      yield* call<void>((next) => libvirt.undefine(domain, next));
    });
  }

  setAutostart(name: string, autostart: boolean, done: Completion<void>): void {
    this.#run(done, function* (libvirt) {
      const domain = yield* lookup(libvirt, name);
      if (domain !== null)
        yield* call<void>((next) => libvirt.setAutostart(domain, autostart, next));
    });
  }

  check(name: string, { xml, uuid }: DomainSpec): DwcpError | null {
    const checked = attempt(() => this.#dependencies.checkXml(parseXml(xml), { name, uuid }));
    return checked.ok ? null : checked.error;
  }

  admit(
    name: string,
    spec: DomainSpec,
    isHome: boolean,
    done: Completion<readonly string[]>,
  ): void {
    const dependencies = this.#dependencies;
    this.#run(done, function* (libvirt) {
      const localDomain = yield* lookup(libvirt, name);
      if (localDomain !== null && localDomain.uuid !== spec.uuid)
        throw domainNameConflictError(name);
      // While libvirt has the domain, the log follows it, as after `virsh managedsave-remove`.
      const needsSavedMemory = localDomain === null && spec.isSaved;
      if (needsSavedMemory && !(yield* call<boolean>((next) => dependencies.isSaved(name, next))))
        throw missingStateError(name, `the saved memory of "${name}" is missing`);
      if (!isHome)
        yield* call<void>((next) => dependencies.checkXmlAndFiles(parseXml(spec.xml), next));
      const xml =
        localDomain !== null && isHome
          ? yield* call<string>((next) => libvirt.xml(localDomain, DEFINITION_XML_FLAGS, next))
          : spec.xml;
      return yield* checkHostNeedsAtStart(dependencies, parseXml(xml));
    });
  }

  start(
    name: string,
    spec: DomainSpec,
    options: DomainStartOptions,
    done: Completion<Guest>,
  ): void {
    const stopProgressWatch = this.#dependencies.watchQemuStartProgress?.(name, options.onProgress);
    runSteps(this.#dependencies.clock, this.#start(name, spec, options), (started) => {
      stopProgressWatch?.();
      done(started);
    });
  }

  attach(name: string, sharedDisks: readonly string[], done: Completion<Guest>): void {
    runSteps(
      this.#dependencies.clock,
      this.#attach(name, sharedDisks, domainShutOffError(name)),
      done,
    );
  }

  *#start(name: string, spec: DomainSpec, options: DomainStartOptions): Steps<Guest> {
    const started = yield* this.#withConnection((libvirt) =>
      this.#defineAndStart(libvirt, name, spec, options),
    );
    // Whatever libvirt answered, only the domain's state tells whether it runs.
    return yield* this.#attach(name, spec.sharedDisks, started ?? domainShutOffError(name));
  }

  /** Throws if the domain was certainly not started. Returns libvirt's complaint about the start. */
  *#defineAndStart(
    libvirt: LibvirtConnection,
    name: string,
    spec: DomainSpec,
    options: DomainStartOptions,
  ): Steps<DwcpError | null> {
    const { nvramNeighbor, restoresMemory, onMemoryLost } = options;
    const domain = { name, uuid: spec.uuid };
    yield* this.#install(libvirt, name, spec, options);
    if (restoresMemory) {
      const restored = yield* trySteps(restoreMemory(this.#dependencies, libvirt, domain));
      // After a lost connection, libvirt may still be restoring it.
      if (restored.ok || restored.error.code === 'ERR_DWCP_CLOSED')
        return restored.ok ? null : restored.error;
      onMemoryLost?.(restored.error);
    }
    this.savedMemories.discard(name);
    if (nvramNeighbor !== undefined) yield* this.#moveNvram(libvirt, domain, nvramNeighbor);
    const started = yield* tryCall<void>((next) => libvirt.start(domain, next));
    return started.ok ? null : started.error;
  }

  *#install(
    libvirt: LibvirtConnection,
    name: string,
    spec: DomainSpec,
    { isHome, isInstalled, autostart }: InstallOptions,
  ): Steps<void> {
    const domain = { name, uuid: spec.uuid };
    const localDomain = yield* lookup(libvirt, name);
    if (localDomain !== null && localDomain.uuid !== spec.uuid) throw domainNameConflictError(name);
    const isOwn = localDomain !== null && isHome;
    if (!isOwn) yield* this.#defineFromLog(libvirt, domain, spec, localDomain !== null);
    if (!isOwn || (autostart && !isInstalled))
      yield* call<void>((next) => libvirt.setAutostart(domain, autostart, next));
    // The driver of a running domain gives libvirt the snapshots that came with its migration.
    if ((yield* stateOf(libvirt, name)).state !== 'off') return;
    const mayHaveLostSnapshots = isOwn && !isInstalled && spec.snapshots !== undefined;
    if (mayHaveLostSnapshots && (yield* this.#snapshots.read(libvirt, domain)) === undefined)
      yield* this.#snapshots.stash(domain, spec);
    yield* this.#snapshots.install(libvirt, domain);
  }

  *#defineFromLog(
    libvirt: LibvirtConnection,
    domain: DomainId,
    spec: DomainSpec,
    hasOldDefinition: boolean,
  ): Steps<void> {
    const { name } = domain;
    if ((yield* stateOf(libvirt, name)).state !== 'off') throw unmanagedCopyError(name);
    const refusal = this.check(name, spec);
    if (refusal !== null) throw refusal;
    yield* call<void>((next) => this.#dependencies.checkXmlAndFiles(parseXml(spec.xml), next));
    yield* call<void>((next) => this.#dependencies.checkFilesAllowed(name, spec, next));
    if (hasOldDefinition) {
      const wasSaved = yield* call<boolean>((next) => this.#dependencies.isSaved(name, next));
      yield* keepWhatOnlyThisHostHas(this.#dependencies, libvirt, domain, spec);
      // libvirt would go on listing it as saved.
      if (wasSaved) yield* call<void>((next) => libvirt.undefine(domain, next));
    }
    yield* this.#snapshots.stash(domain, spec);
    yield* call<DomainId>((next) => libvirt.define(formatXml(parseXml(spec.xml)), next));
  }

  /** In the background, because libvirt asks QEMU about each checkpoint. */
  #dropBrokenCheckpoints(name: string): void {
    const { warn } = this.#dependencies;
    const snapshots = this.#snapshots;
    const done: Completion<void> = (checked) => {
      if (!checked.ok && this.mayBeRunning(name))
        warn(name, `cannot check its checkpoints: ${checked.error.message}`);
    };
    this.#run(done, function* (libvirt) {
      const domain = yield* lookup(libvirt, name);
      if (domain !== null) yield* snapshots.dropBrokenCheckpoints(libvirt, domain);
    });
  }

  *#moveNvram(libvirt: LibvirtConnection, domain: DomainId, neighbor: string): Steps<void> {
    // Saved memory is restored with the files that it was saved with.
    if (yield* call<boolean>((next) => this.#dependencies.isSaved(domain.name, next))) return;
    const xml = yield* call<string>((next) => libvirt.xml(domain, DEFINITION_XML_FLAGS, next));
    const copy = yield* copyLocalNvram(this.#dependencies, [parseXml(xml)], neighbor);
    if (copy === undefined) return;
    const moved = formatXml(withNvram(parseXml(xml), copy));
    yield* call<DomainId>((next) => libvirt.define(moved, next));
    // A `virsh start` may have come first, and then writes to the original.
    if ((yield* stateOf(libvirt, domain.name)).state !== 'off')
      yield* tryCall<DomainId>((next) => libvirt.define(xml, next));
  }

  *#attach(name: string, sharedDisks: readonly string[], errorIfShutOff: DwcpError): Steps<Guest> {
    const { clock, attach } = this.#dependencies;
    const endUs = clock.nowUs() + START_TIMEOUT_US;
    let problem = 'it is still starting, or in a migration';
    for (; clock.nowUs() < endUs; yield* sleep(clock, ATTACH_POLL_INTERVAL_MS)) {
      const stateOutcome = yield* tryCall<DomainState>((done) => {
        this.#run(done, (libvirt) => stateOf(libvirt, name));
      });
      if (!stateOutcome.ok) problem = stateOutcome.error.message;
      else if (stateOutcome.value.state === 'off') throw errorIfShutOff;
      else if (stateOutcome.value.pausedBy !== 'migration' || (yield* this.#isRestored(name))) {
        const guest = yield* tryCall<Guest>((done) => attach(name, sharedDisks, done));
        if (guest.ok && stateOutcome.value.state === 'running') this.#dropBrokenCheckpoints(name);
        if (guest.ok) return guest.value;
        // The next poll tells whether it has just exited. Without a QEMU, libvirt may need longer.
        if (problem === guest.error.message && this.mayBeRunning(name)) break;
        problem = guest.error.message;
      }
    }
    const what = `"${name}" may be running, but dwcp cannot take control of it: ${problem}`;
    const hint = 'No other host will start it. See its state with: virsh list --all';
    throw new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, { hint });
  }

  /** libvirt says of such a domain that a migration has paused it, even once its memory is loaded. */
  *#isRestored(name: string): Steps<boolean> {
    const saved = this.savedMemories.get(name);
    const record = this.#dependencies.records.read(name);
    const id = saved?.stage === 'restoring' ? saved : record?.isPausedSinceRestore && record;
    if (!id) return false;
    const hasJob = yield* tryCall<boolean>((done) =>
      this.#run(done, (libvirt) => call((next) => libvirt.hasJob(id, next))),
    );
    return hasJob.ok && !hasJob.value;
  }

  #run<T>(done: Completion<T>, work: (libvirt: LibvirtConnection) => Steps<T>): void {
    runSteps(this.#dependencies.clock, this.#withConnection(work), done);
  }

  *#withConnection<T>(work: (libvirt: LibvirtConnection) => Steps<T>): Steps<T> {
    const libvirt = yield* call<LibvirtConnection>((next) =>
      this.#dependencies.daemon.connect(next),
    );
    try {
      return yield* work(libvirt);
    } finally {
      libvirt.close();
    }
  }
}

/** For an old definition. libvirt would restore its saved memory over newer disks, or delete it. */
function* keepWhatOnlyThisHostHas(
  host: LocalLibvirtDependencies,
  libvirt: LibvirtConnection,
  domain: DomainId,
  spec: DroppedSpec,
): Steps<void> {
  yield* keepDefinitionIfChanged(host, libvirt, domain, definitionChecksum(spec.xml));
  yield* dropOldSnapshots(host, libvirt, domain, unpackSnapshots(spec) as readonly Snapshot[]);
  if (yield* call<boolean>((done) => host.isSaved(domain.name, done)))
    yield* call<void>((done) => host.moveSavedMemoryAside(domain.name, done));
}

function* uuidsOf(
  libvirt: LibvirtConnection,
  filter: keyof typeof LIST_FILTERS,
): Steps<ReadonlySet<string>> {
  const domains = yield* call<readonly DomainId[]>((next) => libvirt.list(filter, next));
  return new Set(domains.map(({ uuid }) => uuid));
}

function lookup(libvirt: LibvirtConnection, name: string): Steps<DomainId | null> {
  return call((next) => libvirt.lookup(name, next));
}

function* stateOf(libvirt: LibvirtConnection, name: string): Steps<DomainState> {
  const domain = yield* lookup(libvirt, name);
  if (domain === null) return { state: 'off', pausedBy: null };
  return yield* call<DomainState>((next) => libvirt.state(domain, next));
}

function domainShutOffError(name: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the domain "${name}" is shut off`, {
    hint: 'Its log in /var/log/libvirt/qemu says why.',
  });
}

function domainBusyError(name: string): DwcpError {
  const what = `libvirt is still starting, migrating or backing up "${name}"`;
  return new DwcpError('ERR_DWCP_GUEST_BUSY', what, { hint: 'It is adopted once that has ended.' });
}

export function domainNameConflictError(name: string): DwcpError {
  const what = `libvirt here has another domain named "${name}", with a different UUID`;
  const hint = 'Rename that domain, or start the VM on another host.';
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
}

export function unmanagedCopyError(name: string): DwcpError {
  const what = `libvirt here already runs a copy of "${name}" that dwcp did not start`;
  const hint = 'Its memory may be older than the disks. If so, end it with "virsh destroy".';
  return new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, { hint });
}
