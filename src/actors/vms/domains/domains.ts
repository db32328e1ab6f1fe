/** Performs what the procedures of `protocols/vms/domains/` ask of this host's libvirt. */

import type {
  DefinedDomain,
  DomainSpec,
  DomainSummary,
  InstallOptions,
  LocalDomain,
  LocalLibvirt,
} from '../../../ports/domains.ts';
import type { Guest } from '../../../ports/hypervisor.ts';
import type { DomainId } from '../../../ports/libvirt/daemon.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import { firmwareStateOf } from '../../../protocols/libvirt/definition.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { absentHosts } from '../../../protocols/ownership/recovery-record.ts';
import {
  type DomainAction,
  type DomainKnowledge,
  type ExpectDomainAction,
  homeHostOf,
  type LoggedDomain,
} from '../../../protocols/vms/domains/knowledge.ts';
import { isDeletedDomain, isInstalledHere } from '../../../protocols/vms/domains/mirror.ts';
import { missingStateError } from '../../../protocols/vms/lost-state.ts';
import type { HostKnowledge, VmInput } from '../../../protocols/vms/procedure.ts';
import { type LoggedWriter, managedVms } from '../../../protocols/vms/writers/logged.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import { assert } from '../../../util/assert.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  outcomeOf,
  succeeded,
} from '../../../util/errors.ts';
import { type InterruptibleWork, mapInterruptibly } from '../../../util/slices.ts';
import {
  attempt,
  call,
  runSteps,
  runStepsWithoutClock,
  type Steps,
  tryCall,
} from '../../../util/steps.ts';
import {
  type Definition,
  validateDomainSpec,
  vmFactsOfSpec,
} from '../../definitions/definition.ts';
import {
  domainContentsOf,
  knownStateOf,
  requiredStateOf,
} from '../../definitions/domain-contents.ts';
import { protectionWishOf } from '../put-definition.ts';
import { UnmanagedDomainDocuments } from './documents.ts';
import { HookUuidList } from './hook-list.ts';
import { DomainRemovals, type RemovalDependencies } from './removals.ts';
import { restoreOptionsOf } from './saved-memory.ts';

export interface DomainDependencies extends RemovalDependencies {
  readonly releaseGuest: (vm: string, done: Completion<void>) => void;
  readonly warn: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

type SharedDiskSpec = Pick<DomainSpec, 'sharedDisks'>;

/** The domains among one state of the definitions. */
interface DomainIndex {
  readonly all: readonly (readonly [vm: string, domain: LoggedDomain])[];
  readonly vmByUuid: ReadonlyMap<string, string>;
  readonly uuids: readonly string[];
  isXmlParsed: boolean;
}

const DONE_INPUT: VmInput = { type: 'done' };

export class HostDomains {
  readonly domainKnowledge: DomainKnowledge;
  readonly hookUuidList: HookUuidList;
  readonly documents: UnmanagedDomainDocuments;
  readonly #dependencies: DomainDependencies;
  readonly #removals: DomainRemovals;
  readonly #startingDomains = new Map<string, { readonly wasAllowedByHook: boolean }>();
  readonly #indexCache = new WeakMap<object, DomainIndex>();

  constructor(dependencies: DomainDependencies) {
    this.#dependencies = dependencies;
    this.hookUuidList = new HookUuidList(
      dependencies.ports.domains,
      () => absentHosts(dependencies.applied.machine).length > 0,
    );
    this.documents = new UnmanagedDomainDocuments(dependencies);
    this.#removals = new DomainRemovals(dependencies);
    this.domainKnowledge = {
      hasLibvirt: () => dependencies.ports.domains?.isPresent() === true,
      get: (vm) => domainFromDefinition(dependencies.definitions.get(vm)),
      vmOfUuid: (uuid) => this.#index().vmByUuid.get(uuid) ?? null,
      adoptingHostOf: (uuid) => this.hookUuidList.adoptingHostOf(uuid),
      mayBeLost: (uuid) => this.hookUuidList.mayBeLost(uuid),
      isStarting: (vm) => this.#startingDomains.has(vm),
      abandonedLaunchEpoch: (vm) => dependencies.adoption.abandonedLaunchEpoch(vm),
      mayHaveQemu: (vm) => dependencies.ports.domains?.mayBeRunning(vm) === true,
      isOtherKindRunning: (vm) => {
        const guest = dependencies.view.guests.get(vm);
        return guest !== undefined && !guest.isDomain;
      },
      reportOf: (host) => this.documents.reportOf(host),
      departureReportOf: (host) => this.documents.departureReportOf(host),
      exemptionOf: (uuid) => this.documents.exemptionOf(uuid),
    };
  }

  all(): DomainIndex['all'] {
    return this.#index().all;
  }

  /** Every VM whose name and disks no other domain may have. */
  managedVms(knowledge: HostKnowledge): Iterable<LoggedWriter> {
    return managedVms(this.#dependencies.definitions.names(), knowledge);
  }

  /** Sorted. */
  uuids(): readonly string[] {
    return this.#index().uuids;
  }

  /** Parses what `all` and `vmOfUuid` need. */
  parseDefinitions(): InterruptibleWork<void> {
    return this.#dependencies.definitions.parseAll();
  }

  /** Parses the XML of every domain, so that no command has to do it for thousands at once. */
  *preparseDomainXml(): InterruptibleWork<void> {
    yield* this.parseDefinitions();
    const index = this.#index();
    if (index.isXmlParsed) return;
    yield* mapInterruptibly(
      index.all,
      ([vm, { spec }]) => domainContentsOf(spec) && vmFactsOfSpec(vm, spec),
    );
    index.isXmlParsed = true;
  }

  #index(): DomainIndex {
    const definitions = this.#dependencies.definitions.all();
    const cachedIndex = this.#indexCache.get(definitions);
    if (cachedIndex !== undefined) return cachedIndex;
    const all: [string, LoggedDomain][] = [];
    const vmByUuid = new Map<string, string>();
    for (const [vm, definition] of definitions) {
      const domain = domainFromDefinition(definition);
      if (domain === null) continue;
      all.push([vm, domain]);
      // During a rename the old name has the UUID too.
      const { uuid, isDeleted } = domain.spec;
      const rival = this.domainKnowledge.get(vmByUuid.get(uuid) ?? '')?.spec;
      if (rival === undefined || (rival.isDeleted && !isDeleted)) vmByUuid.set(uuid, vm);
    }
    const index = { all, vmByUuid, uuids: [...vmByUuid.keys()].sort(), isXmlParsed: false };
    this.#indexCache.set(definitions, index);
    return index;
  }

  /**
   * The domains that this host owns and that may have a QEMU here, except those that are
   * `managedVms`.
   */
  unlistedRunningDomains(managedVms: { has(vm: string): boolean }): readonly string[] {
    const { self, ownership, ports } = this.#dependencies;
    const unlistedOwnedVms = ownership
      .list()
      .filter(({ vm, owner }) => owner === self && !managedVms.has(vm));
    return unlistedOwnedVms
      .map(({ vm }) => vm)
      .filter((vm) => this.domainKnowledge.get(vm) !== null && ports.domains?.mayBeRunning(vm));
  }

  *list(): InterruptibleWork<readonly DefinedDomain[]> {
    yield* this.parseDefinitions();
    const definedDomains = yield* mapInterruptibly(this.all(), ([vm, domain]) => {
      const { spec } = domain;
      const [summary, contents] = [this.#summaryOf(vm, domain), domainContentsOf(spec)];
      if (summary === null || contents === null) return null;
      const { kind, uuid, sharedDisks } = spec;
      const specWithProvenSharedDisks =
        this.#dependencies.volumes?.registry.withProvenSharedDisks(vm, spec) ?? spec;
      const localDisks = contents.files.filter(
        (file) => !isDeclaredShared(file, specWithProvenSharedDisks.sharedDisks),
      );
      return { ...summary, spec: { kind, uuid, sharedDisks, localDisks } };
    });
    return definedDomains.filter((each) => each !== null);
  }

  *summaries(): InterruptibleWork<readonly DomainSummary[]> {
    yield* this.parseDefinitions();
    const listed = yield* mapInterruptibly(this.all(), ([vm, domain]) =>
      this.#summaryOf(vm, domain),
    );
    return listed.filter((each) => each !== null);
  }

  #summaryOf(vm: string, { spec, autostart }: LoggedDomain): DomainSummary | null {
    const { ownership, definitions } = this.#dependencies;
    const facts = outcomeOf(() => vmFactsOfSpec(vm, spec));
    if (!facts.ok) return null;
    const owner = ownership.get(vm)?.owner ?? null;
    const lastHost = owner === null && this.homeHostOf(vm, spec);
    return {
      vm,
      owner,
      ...(lastHost && { lastHost }),
      memoryBytes: facts.value.memoryBytes,
      autostart,
      ...(definitions.get(vm)?.unconfirmed && { isUnconfirmed: true }),
      ...(isDeletedDomain(vm, this.#dependencies.knowledge()) && { isDeleted: true }),
    };
  }

  homeHostOf(vm: string, spec: DomainSpec): string | null {
    return homeHostOf(spec, this.#dependencies.ownership.history(vm));
  }

  names(
    which: 'all' | 'unmanaged' | 'unmanagedRunning',
    done: Completion<readonly string[]>,
  ): void {
    const isWanted = ({ name, uuid }: DomainId): boolean =>
      which === 'all' || this.domainKnowledge.get(name)?.spec.uuid !== uuid;
    const onListed: Completion<readonly DomainId[]> = (all) => {
      if (!all.ok) return done(all);
      const names = all.value.filter(isWanted).map(({ name }) => name);
      done(succeeded(names.sort()));
    };
    const { domains } = this.#dependencies.ports;
    if (which !== 'unmanagedRunning') this.#withLibvirt(done, (libvirt) => libvirt.list(onListed));
    else if (domains === undefined) done(succeeded([]));
    // A domain outlives a stopped libvirtd, which this does not ask.
    else domains.activeDomains(onListed);
  }

  get hookProblem(): DwcpError | null {
    return this.#dependencies.ports.domains?.hook.problem ?? null;
  }

  check(vm: string, spec: DomainSpec): DwcpError | null {
    const { self, ports } = this.#dependencies;
    if (!ports.domains?.isPresent()) return noLibvirtError(self);
    if (this.hookProblem !== null) return this.hookProblem;
    return this.homeHostOf(vm, spec) === self ? null : ports.domains.check(vm, spec);
  }

  admit(vm: string, spec: DomainSpec, done: Completion<readonly string[]>): void {
    const isHome = this.homeHostOf(vm, spec) === this.#dependencies.self;
    this.#withLibvirt(done, (libvirt) => libvirt.admit(vm, spec, isHome, done));
  }

  /** Throws if libvirt would give the domain a blank NVRAM or TPM in place of its own. */
  *refuseMissingState(vm: string, spec: DomainSpec): Steps<void> {
    const { ownership, ports } = this.#dependencies;
    const { findMissingState } = ports;
    const paths = requiredStateOf(spec, ownership.history(vm));
    if (findMissingState === undefined || paths.length === 0) return;
    const missing = yield* call<readonly string[]>((done) => findMissingState(paths, done));
    if (missing.length === 0) return;
    const what = `the UEFI variables or TPM state of "${vm}" are missing: ${missing.join(', ')}`;
    throw missingStateError(vm, what, 'An NVRAM may have an earlier copy beside it.');
  }

  /** What this host's allow list has against the domain's definition, or null. */
  objectionTo(vm: string): DwcpError | null {
    const spec = this.domainKnowledge.get(vm)?.spec;
    return (spec && this.#dependencies.ports.domains?.check(vm, spec)) ?? null;
  }

  /** The hook has let libvirt start the domain. */
  allowed(vm: string): void {
    if (this.#startingDomains.has(vm)) this.#startingDomains.set(vm, { wasAllowedByHook: true });
  }

  /** Starts a domain that this host has just registered. */
  open(
    vm: string,
    spec: DomainSpec,
    done: Completion<Guest>,
    {
      onProgress,
      knowledge,
    }: { readonly onProgress: OnProgress; readonly knowledge: HostKnowledge },
  ): void {
    const { view, warn } = this.#dependencies;
    const options = {
      ...this.#installOptionsOf(vm, spec),
      onProgress,
      nvramNeighbor: view.nvramNeighborOf(vm),
    };
    this.#withLibvirt(done, (libvirt) => {
      const restore = restoreOptionsOf(vm, libvirt.savedMemories, { knowledge, warn });
      libvirt.start(
        vm,
        spec,
        { ...options, ...restore },
        this.#trackStart(libvirt, vm, spec, done),
      );
    });
  }

  #installOptionsOf(vm: string, spec: DomainSpec): InstallOptions {
    const knowledge = this.#dependencies.knowledge();
    return {
      // A start may be reported as a run only later.
      isHome: this.homeHostOf(vm, spec) === knowledge.self || knowledge.hasProcess(vm),
      isInstalled: isInstalledHere(vm, knowledge),
      autostart: knowledge.hasAutostart(vm),
    };
  }

  perform(vm: string, action: DomainAction, answer: Completion<VmInput>): void {
    const done: Completion<unknown> = (outcome) =>
      answer(outcome.ok ? succeeded(DONE_INPUT) : outcome);
    const { clock } = this.#dependencies;
    switch (action.type) {
      case 'findDomain':
        return this.#withLibvirt(done, (libvirt) =>
          libvirt.find({ name: vm, uuid: action.uuid }, (found) =>
            answer(found.ok ? succeeded({ type: 'domainFound', name: found.value }) : found),
          ),
        );
      case 'installDomain':
        return this.#install(vm, done);
      case 'markDomainDeleted':
        return runSteps(clock, this.#removals.markDeleted(vm), done);
      case 'renameDomain':
        return runSteps(clock, this.#removals.rename(action.from, action.to), done);
      case 'forgetDeletedDomain':
        return runSteps(clock, this.#removals.forgetDeleted(vm), done);
      case 'keepDomainDefinition':
        return runSteps(clock, this.#removals.keepDefinition(vm), done);
      case 'readDomain':
        return this.#read(vm, answer);
      case 'requireSettledDomain':
        return this.#withLibvirt(done, (libvirt) => libvirt.requireSettled(vm, done));
      case 'exemptDomain':
        return this.documents.putExemption(action.uuid, action, done);
      case 'defineDomain':
        return this.#withLibvirt(done, (libvirt) => libvirt.define(action.xml, done));
      case 'undefineDomain':
        return this.#withLibvirt(done, (libvirt) => libvirt.undefine(vm, action.spec, done));
      case 'setAutostart':
        return this.#withLibvirt(done, (libvirt) =>
          libvirt.setAutostart(vm, action.autostart, done),
        );
      case 'putDomain':
        return this.#putDefinition(vm, action.domain, done);
      case 'recordSharedDisks':
        return this.#recordSharedDisks(vm, action.spec, done);
      case 'guardDomain':
        return this.hookUuidList.add(action.uuid, action.adopter, done);
      case 'attachDomain':
        return this.#withLibvirt(done, (libvirt) => {
          const open = (opened: Completion<Guest>) =>
            libvirt.attach(vm, action.sharedDisks, opened);
          this.#dependencies.adoption.adopt(
            { name: vm, open, adoptsProcess: true, isDomain: true },
            done,
          );
        });
      case 'expectDomain':
        return this.#withLibvirt(done, (libvirt) =>
          this.#expectLibvirtStart(libvirt, vm, action, done),
        );
      case 'releaseGuest':
        return this.#dependencies.releaseGuest(vm, done);
    }
  }

  #install(vm: string, done: Completion<void>): void {
    const spec = this.domainKnowledge.get(vm)?.spec;
    assert(spec !== undefined, 'only a domain of the log is installed');
    this.#withLibvirt(done, (libvirt) =>
      libvirt.install(vm, spec, this.#installOptionsOf(vm, spec), done),
    );
  }

  #read(vm: string, answer: Completion<VmInput>): void {
    const libvirt = this.#dependencies.ports.domains;
    if (libvirt === undefined) return answer(succeeded({ type: 'domainRead', domain: null }));
    runStepsWithoutClock(this.#readWithState(libvirt, vm), (read) => {
      answer(read.ok ? succeeded({ type: 'domainRead', domain: read.value }) : read);
    });
  }

  *#readWithState(libvirt: LocalLibvirt, vm: string): Steps<LocalDomain | null> {
    const { ownership, ports } = this.#dependencies;
    const { findMissingState } = ports;
    const local = yield* call<LocalDomain | null>((done) => libvirt.read(vm, done));
    if (local === null || findMissingState === undefined) return local;
    const logged = this.domainKnowledge.get(vm)?.spec;
    const known = logged === undefined ? [] : knownStateOf(logged, ownership.history(vm));
    const root = attempt(() => parseXml(local.xml));
    const paths = root.ok ? firmwareStateOf(root.value, local.uuid) : known;
    const unknown = paths.filter((path) => !known.includes(path));
    const search = yield* tryCall<readonly string[]>((done) => findMissingState(unknown, done));
    const unseen = search.ok ? search.value : unknown;
    return { ...local, firmwareState: paths.filter((path) => !unseen.includes(path)) };
  }

  #putDefinition(vm: string, { spec, autostart }: LoggedDomain, done: Completion<void>): void {
    const accepted = outcomeOf(() => validateDomainSpec(vm, spec));
    if (!accepted.ok) return done(accepted);
    const { definitions, view } = this.#dependencies;
    const { unconfirmed, savedHistory } = definitions.get(vm) ?? {};
    const definition = {
      spec: accepted.value,
      images: null,
      unconfirmed,
      wantsProtection: protectionWishOf(vm, definitions, view.settings()),
      // An operator's word on the disks overrules the backup.
      ...(spec.currentAt === undefined && { savedHistory }),
      ...(autostart && { autostart }),
    };
    const isKnown = this.domainKnowledge.get(vm) !== null;
    const written: Completion<void> = (put) => {
      if (!put.ok || !isKnown) return done(put);
      this.#recordSharedDisks(vm, spec, done);
    };
    definitions.put(vm, definition, written, { purpose: isKnown ? 'upkeep' : 'operator' });
  }

  #recordSharedDisks(vm: string, { uuid, sharedDisks }: DomainSpec, done: Completion<void>): void {
    const libvirt = this.#dependencies.ports.domains;
    done(attempt(() => libvirt?.declareSharedDisks?.({ name: vm, uuid }, sharedDisks)));
  }

  /** `onRegistered` lets libvirt go on with a start that an operator gave it. */
  #expectLibvirtStart(
    libvirt: LocalLibvirt,
    vm: string,
    plan: ExpectDomainAction,
    onRegistered: Completion<unknown>,
  ): void {
    const { adoption, warn } = this.#dependencies;
    let isAllowed = false;
    const open = (opened: Completion<Guest>): void => {
      const spec = this.domainKnowledge.get(vm)?.spec;
      assert(spec !== undefined, 'a domain without a definition is refused before it is opened');
      isAllowed = true;
      onRegistered(succeeded(undefined));
      libvirt.attach(vm, spec.sharedDisks, this.#trackStart(libvirt, vm, spec, opened));
    };
    adoption.adopt(
      { name: vm, plan, open, isDomain: true, cause: { via: 'libvirt' } },
      (adopted) => {
        if (!isAllowed) onRegistered(adopted);
        else if (!adopted.ok)
          warn(
            { vm },
            `a start through libvirt ended before dwcp took over: ${adopted.error.message}`,
          );
      },
    );
  }

  /** Marks the domain as starting until it is attached, or certainly off. */
  #trackStart(
    libvirt: LocalLibvirt,
    vm: string,
    { sharedDisks }: SharedDiskSpec,
    done: Completion<Guest>,
  ): Completion<Guest> {
    let firstFailure: Outcome<Guest> | null = null;
    const ended: Completion<Guest> = (outcome) => {
      const isOff = !outcome.ok && outcome.error.code !== 'ERR_DWCP_OUTCOME_UNKNOWN';
      // libvirt may have said "off" just before a start that the hook has allowed since.
      if (isOff && this.#startingDomains.get(vm)?.wasAllowedByHook) {
        firstFailure ??= outcome;
        this.#startingDomains.set(vm, { wasAllowedByHook: false });
        return libvirt.attach(vm, sharedDisks, ended);
      }
      this.#startingDomains.delete(vm);
      done((isOff && firstFailure) || outcome);
    };
    this.#startingDomains.set(vm, { wasAllowedByHook: false });
    return ended;
  }

  #withLibvirt(done: Completion<never>, use: (libvirt: LocalLibvirt) => void): void {
    const { self, ports } = this.#dependencies;
    if (ports.domains?.isPresent()) use(ports.domains);
    else done(failed(noLibvirtError(self)));
  }
}

function domainFromDefinition(definition: Definition | null): LoggedDomain | null {
  if (definition?.spec.kind !== 'libvirt') return null;
  return { spec: definition.spec, autostart: definition.autostart === true };
}

export function noLibvirtError(host: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `"${host}" has no running libvirt: its socket is missing`,
    {
      hint: 'Start libvirtd or virtqemud, or set libvirt.socket in agent.yaml. See: dwcp doctor --libvirt',
    },
  );
}
