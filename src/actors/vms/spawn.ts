/**
 * Spawns the actors that define, start, stop and fail over VMs, and performs the actions of their
 * state machines.
 */

import type { StartNodeOptions } from '../../api.ts';
import type { Clock } from '../../ports/clock.ts';
import type { GroupMember } from '../../ports/group/group.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { HostPort } from '../../ports/transport.ts';
import type { VmSurvival } from '../../ports/vms.ts';
import type { OverdueVm } from '../../protocols/events/pauses.ts';
import { leaseLostError } from '../../protocols/ownership/guards.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { DomainDiscovery } from '../../protocols/vms/domains/discovery.ts';
import { ReconcileDomain } from '../../protocols/vms/domains/reconcile.ts';
import { ReleaseDomain } from '../../protocols/vms/domains/release.ts';
import { UnmanagedDomains } from '../../protocols/vms/domains/unmanaged.ts';
import { LOCAL_LOG_APPLY_TIMEOUT_MS } from '../../protocols/vms/errors.ts';
import { Failover } from '../../protocols/vms/failover.ts';
import { shutdownWaitMs } from '../../protocols/vms/host-fencer.ts';
import type {
  AdmitAnswer,
  AdmitTerms,
  BootAction,
  FenceProof,
  HostChoice,
  HostKnowledge,
  VmInput,
  VmProcedureCore,
  VmRequest,
} from '../../protocols/vms/procedure.ts';
import { LeaseExpiry } from '../../protocols/vms/protection/expiry.ts';
import { mayRestoredVmRun } from '../../protocols/vms/protection/saved-memory.ts';
import { survivalOf } from '../../protocols/vms/protection/survival.ts';
import { shouldBootLostArrival } from '../../protocols/vms/restart/lost-arrival.ts';
import { procedureFor, untrustedPeerRefusal } from '../../protocols/vms/serve.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { runSteps, runStepsWithoutClock, withTimeout } from '../../util/steps.ts';
import { tellCommand } from '../ask.ts';
import { noAnswerError, PeerCalls, tellOrFail } from '../calls.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { changeRejectedError } from '../consensus/change-errors.ts';
import { Shelf } from '../consensus/shelf.ts';
import { DEFINITION_DOCUMENT_KIND, type Definition } from '../definitions/definition.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import { causeOfUnaskedBoot } from '../events/notes.ts';
import type { ActorHost, ActorRef } from '../host/system.ts';
import type { PlacementDependencies, SpawnedPlacement } from '../placement/spawn.ts';
import { askAllHosts } from './ask-all.ts';
import { coverageWatchActor } from './coverage-watch.ts';
import { VmDefinitionReader } from './definition-reader.ts';
import { reportDeparture } from './domains/departure.ts';
import { domainDiscoveryActor } from './domains/discovery.ts';
import { HostDomains } from './domains/domains.ts';
import { domainWatchActor } from './domains/watch.ts';
import type { FencingDependencies } from './fencing.ts';
import { hostBoundStateOf } from './host-bound-state.ts';
import { type ShutdownDependencies, type ShutdownMessage, shutdownActor } from './host-shutdown.ts';
import {
  arrivalFactsOf,
  diskLocationFacts,
  hostKnowledge,
  type KnowledgeDependencies,
} from './knowledge.ts';
import { type SpawnedLease, spawnLease } from './lease.ts';
import { MigrationCalls } from './migration-calls.ts';
import {
  type ProcedureDependencies,
  type ProceduresMessage,
  vmProcedureActor,
} from './procedures.ts';
import { putDefinition } from './put-definition.ts';
import { Rehearsals } from './rehearsal/rehearsals.ts';
import { rehearsalWatchActor } from './rehearsal/watch.ts';
import {
  EVENT_KIND_BY_REQUEST,
  type ForwardedRequest,
  isStartOrStopRequest,
  VM_CALLS,
  type VmAnswerTo,
  type VmCallRequest,
  type WithCause,
} from './requests.ts';
import { type RestartMessage, restartActor } from './restarts.ts';
import { type OnSlowStart, SlowProcessTracker } from './slow-processes.ts';
import { type SpawnedFencing, spawnFencing } from './spawn-fencing.ts';
import { HostStartChecks } from './start-checks.ts';
import { storageWatchActor } from './storage-watch.ts';
import { FailoverSuspender } from './suspension.ts';
import type { UnregisterGate } from './unregister-gate.ts';
import { type HostWriters, spawnWriters } from './writers/writers.ts';

export interface VmsDependencies
  extends KnowledgeDependencies,
    Pick<PlacementDependencies, 'node' | 'random' | 'links' | 'router' | 'storage'>,
    Pick<ShutdownDependencies, 'lastKnownSettings'>,
    Pick<FencingDependencies, 'warn'> {
  readonly fencing: StartNodeOptions['fencing'];
  readonly placement: SpawnedPlacement;
  readonly events: ClusterEvents;
  readonly unregisterGate: UnregisterGate;
  readonly bootCount: number;
  readonly applied: Pick<AppliedLog, 'machine' | 'entryListeners'>;
  readonly peers: { readonly own: HostPort | null; readonly isLargeCluster: boolean };
}

const DONE_INPUT: VmInput = { type: 'done' };
const DEPARTURE_REPORT_TIMEOUT_US = 5_000_000;

export class VmSubsystem {
  readonly knowledge: HostKnowledge;
  readonly domains: HostDomains;
  readonly writers: HostWriters;
  readonly startChecks: HostStartChecks;
  readonly listings: VmDefinitionReader;
  readonly shutdown: ActorRef<ShutdownMessage>;
  readonly suspender: FailoverSuspender;
  readonly migrationCalls: MigrationCalls;
  /** Serves the operators' requests that other agents pass on. An agent replaces it. */
  serveForwardedAdminRequest = (_: ForwardedRequest, done: Completion<Uint8Array>): void =>
    done(failed(embeddedHostError(this.#dependencies.self)));
  readonly #dependencies: VmsDependencies;
  readonly #definitions: Shelf<Definition>;
  readonly #discovery: DomainDiscovery;
  readonly #procedures: ActorRef<ProceduresMessage>;
  readonly #peerCalls: PeerCalls<VmCallRequest, typeof VM_CALLS.answerSchemas>;
  readonly #fencing: SpawnedFencing;
  readonly #rehearsals: Rehearsals;
  readonly #lease: SpawnedLease | null;
  readonly #restartActor: ActorRef<RestartMessage> | null;
  readonly #slowProcessTracker: SlowProcessTracker;
  readonly #hostChoiceByVm = new Map<string, HostChoice>();

  constructor(host: ActorHost, dependencies: VmsDependencies) {
    const { self, applied, ownership, router, ports, endReports, warn } = dependencies;
    this.#dependencies = dependencies;
    this.#definitions = new Shelf(dependencies, DEFINITION_DOCUMENT_KIND);
    this.#slowProcessTracker = new SlowProcessTracker(dependencies, (vm) => {
      this.#peerCalls.actor.tell({ type: 'progress', vm });
      this.#onStarting(vm);
    });
    this.domains = new HostDomains({
      ...dependencies,
      definitions: this.#definitions,
      rules: dependencies.placement.rules,
      knowledge: () => this.knowledge,
      releaseGuest: (guestName, done) =>
        tellOrFail(dependencies.node, { type: 'release', guestName, done }, done),
    });
    const leaseExpiry = new LeaseExpiry({
      self,
      log: () => applied.machine,
      group: () => ownership.group(),
    });
    this.knowledge = hostKnowledge(
      dependencies,
      this.#definitions,
      this.domains.domainKnowledge,
      leaseExpiry,
      this.#hostChoiceByVm,
    );
    this.#discovery = new DomainDiscovery(this.knowledge);
    this.listings = new VmDefinitionReader(dependencies, this.#definitions, this.domains);
    const publishStartBlocker = this.#publishStartBlocker.bind(this);
    this.#procedures = host.spawn(
      vmProcedureActor({
        publishStartBlocker,
        perform: (...args) => this.#perform(...args),
        onLogChange: (listener) => ownership.onChange(listener),
        audit: (vm, message) => warn({ audit: 'fencing', vm }, message),
      }),
    );
    this.#peerCalls = new PeerCalls(host, VM_CALLS, {
      ...dependencies,
      serve: (request, done) => this.#servePeer(request, done),
    });
    router.register(VM_CALLS.path, this.#peerCalls.actor, 'lose');
    const { knowledge, domains } = this;
    const run = this.run.bind(this);
    this.writers = spawnWriters(host, {
      ...dependencies,
      knowledge,
      run,
      call: this.call.bind(this),
    });
    this.migrationCalls = new MigrationCalls(dependencies, this.knowledge);
    this.startChecks = new HostStartChecks(dependencies, this.#definitions, this);
    this.#fencing = spawnFencing(host, dependencies, {
      knowledge,
      leaseExpiry,
      failOver: (vm, done) => this.run(new Failover(vm, knowledge), done),
      onFenced: (name) => this.writers.forgetReportOf(name, () => {}),
      catchUpLog: () => this.#definitions.catchUp(() => {}),
      publishStartBlocker,
    });
    this.#rehearsals = new Rehearsals({
      ...dependencies,
      knowledge,
      admit: ({ vm, host, isRepeated }, done) => this.#askToAdmit(vm, host, { isRepeated }, done),
    });
    host.spawn(rehearsalWatchActor({ ...dependencies, knowledge, rehearsals: this.#rehearsals }));
    const { guard } = ports;
    const suspender = new FailoverSuspender({ ...dependencies, knowledge });
    this.suspender = suspender;
    this.#lease = guard ? spawnLease(host, { ...dependencies, knowledge, guard, suspender }) : null;
    const unlistedDomains = (): readonly string[] =>
      domains.unlistedRunningDomains(dependencies.view.guests);
    this.shutdown = host.spawn(
      shutdownActor({
        ...dependencies,
        unlistedDomains,
        log: knowledge.log,
        leaveGuard: (vm, done) =>
          this.#lease
            ? tellOrFail(this.#lease.actor, { type: 'abandon', vm, done }, done)
            : done(succeeded(undefined)),
        savesDomains: () => ports.domains?.savesAtShutdown() === true,
        reportDeparture: (done) => {
          const steps = reportDeparture(
            ports.domains,
            domains.documents,
            knowledge,
            dependencies.bootCount,
          );
          withTimeout(
            this.clock,
            DEPARTURE_REPORT_TIMEOUT_US,
            steps,
            () => noAnswerError(self),
            done,
          );
        },
        reconcileDomain: (vm, done) => this.run(new ReconcileDomain(vm, knowledge), done),
      }),
    );
    dependencies.view.mayRestoredVmRun = (vm, epoch) => mayRestoredVmRun(vm, epoch, knowledge);
    dependencies.view.nvramNeighborOf = (vm) =>
      knowledge.isProtectionWanted(vm)
        ? knowledge.protectionObstacleOf(vm)?.nvramNeighbor
        : undefined;
    host.spawn(coverageWatchActor(knowledge, dependencies.view, (vm) => this.isLeaseOverdue(vm)));
    const { findHungStorage } = ports;
    if (findHungStorage) host.spawn(storageWatchActor({ ...dependencies, findHungStorage }));
    const arrivalFacts = arrivalFactsOf(knowledge, ports);
    dependencies.view.shouldBootLostArrival = (vm, epoch) =>
      shouldBootLostArrival(vm, epoch, arrivalFacts);
    this.#restartActor =
      endReports &&
      host.spawn(
        restartActor({
          ...dependencies,
          knowledge,
          arrivalFacts,
          endReports,
          run,
          publishStartBlocker,
        }),
      );
    if (ports.domains === undefined) return;
    const watching = { libvirt: ports.domains, ownership, knowledge, domains, run, warn };
    host.spawn(domainWatchActor({ ...watching, writers: this.writers.watch }));
    host.spawn(
      domainDiscoveryActor({
        ...watching,
        core: this.#discovery,
        causes: dependencies.view.causes,
      }),
    );
  }

  get unmanagedDomains(): UnmanagedDomains {
    return new UnmanagedDomains(this.knowledge, this.#discovery.report);
  }

  run<T>(core: VmProcedureCore<T>, done: Completion<T>): void {
    tellOrFail(this.#procedures, { type: 'run', core, done }, done);
  }

  /**
   * Stops managing a VM, which keeps running. A domain loses its definition in the log too. Any other
   * defined VM stays registered, so that no host starts it.
   */
  release(vm: string, done: Completion<void>): void {
    const { self, node } = this.#dependencies;
    if (this.knowledge.domains.get(vm) !== null)
      this.run(new ReleaseDomain(vm, this.knowledge), done);
    else tellCommand(self, node, { type: 'release', guestName: vm, done }, done);
  }

  /**
   * Before the agent stops: keeps the guard from freezing this host's VMs, and others from taking
   * them. If the quorum goes with this host, the other hosts end their leases too.
   */
  releaseLease(done: Completion<void>): void {
    this.#dependencies.events.onAgentStopping();
    const lease = this.#lease;
    if (lease === null) return done(succeeded(undefined));
    const release = (released: Completion<void>): void =>
      tellOrFail(lease.actor, { type: 'release', done: released }, released);
    // This host's lease ends while it waits for the others. The second call only waits for that.
    release(() => {});
    runSteps(this.clock, this.suspender.leave(), () => release(done));
  }

  get volumes(): VmsDependencies['volumes'] {
    return this.#dependencies.volumes;
  }

  get clock(): Clock {
    return this.#dependencies.clock;
  }

  overdueVms(): ReadonlyMap<string, OverdueVm> {
    return this.#lease?.overdueVms() ?? new Map();
  }

  isLeaseOverdue(vm: string): boolean {
    return this.#lease?.isOverdue(vm) === true;
  }

  survivalOf(vms: readonly string[], members: readonly GroupMember[]): readonly VmSurvival[] {
    return survivalOf(vms, {
      ...this.knowledge,
      members,
      hostBoundStateOf: (vm) =>
        hostBoundStateOf(vm, this.#definitions.get(vm), diskLocationFacts(this.#dependencies)),
      rehearsalOf: (vm) => this.#rehearsals.verdicts.of(vm),
      countdownMsOf: this.#fencing.countdownMsOf,
    });
  }

  remainingShutdownWaitOf(host: string): Pick<GroupMember, 'shutdownWaitMs'> {
    const limitMs = this.knowledge.settings()['fencing.shutdownMs'];
    const leftMs = shutdownWaitMs(this.knowledge.hostRecordOf(host), limitMs);
    return leftMs > 0 ? { shutdownWaitMs: leftMs } : {};
  }

  /** Failovers and restarts take turns, but none waits for a VM that its host counts as starting. */
  #onStarting(vm: string): void {
    this.#fencing.actor.tell({ type: 'starting', vm });
    this.#restartActor?.tell({ type: 'slow', vm });
  }

  #publishStartBlocker(vm: string, obstacle: string): void {
    const { self: host, applied, ownership } = this.#dependencies;
    const command = { type: 'waits', vm, host, obstacle } as const;
    if (applied.machine.supportsCommand(command))
      ownership.propose([command], LOCAL_LOG_APPLY_TIMEOUT_MS, () => {});
  }

  #servePeer(request: VmCallRequest, done: Completion<unknown>): void {
    if (request.type === 'admin') {
      if (request.operator !== undefined) return this.serveForwardedAdminRequest(request, done);
      return runStepsWithoutClock(this.migrationCalls.answer(request), done);
    }
    const refusal = untrustedPeerRefusal(request, this.knowledge);
    if (refusal !== null) return done(failed(refusal));
    if (request.type === 'findWriters')
      runSteps(this.#dependencies.clock, this.writers.finder.answer(request), done);
    else this.#serve(request, done);
  }

  #serve(request: VmRequest & WithCause, done: Completion<unknown>): void {
    const { vm, cause, type } = request;
    const kind = EVENT_KIND_BY_REQUEST[type];
    const forgetCause = kind && cause && this.#dependencies.view.causes.add(kind, vm, cause);
    this.run(procedureFor(request, this.knowledge), (outcome) => {
      forgetCause?.();
      done(outcome);
    });
  }

  #perform(
    ...[vm, action, answer, registerCleanUp]: Parameters<ProcedureDependencies['perform']>
  ): void {
    const { node, adoption, ownership, placement, endReports, view } = this.#dependencies;
    const done = mapToInput(answer, () => DONE_INPUT);
    const onSurveyed = mapToInput<Cluster>(answer, (cluster) => ({ type: 'surveyed', cluster }));
    switch (action.type) {
      case 'catchUp':
        return this.listings.catchUpAndParseDefinitions(done);
      case 'reserve':
        registerCleanUp(this.#slowProcessTracker.markStarting(vm, action.spec));
        return this.#perform(vm, { type: 'survey' }, answer, registerCleanUp);
      case 'survey':
        if (!action.isAutomaticStart)
          return tellOrFail(placement.actor, { type: 'survey', done: onSurveyed }, answer);
        return runSteps(
          this.clock,
          this.#rehearsals.surveyForAutomaticStart(vm, action.neededHost),
          onSurveyed,
        );
      case 'rehearse':
        return runSteps(
          this.clock,
          this.#rehearsals.refusalOf(vm),
          mapToInput(answer, (error) => (error ? { type: 'refused', error } : DONE_INPUT)),
        );
      case 'ask':
        return this.#sendRequest(action.host, action.request, (outcome) => {
          if (!outcome.ok) this.#hostChoiceByVm.delete(vm);
          done(outcome);
        });
      case 'askAll':
        return askAllHosts(action, this.#sendRequest.bind(this), done);
      case 'putDefinition':
        return putDefinition(this.#dependencies, this.#definitions, vm, action, (put) => {
          const { volumes } = this.#dependencies;
          if (put.ok && volumes) volumes.registry.onDefinitionChanged(vm, action.spec, done);
          else done(put);
        });
      case 'putProtection': {
        const definition = this.#definitions.get(vm);
        assert(definition !== null, 'only a defined VM is protected');
        const wantsProtection = action.isWanted || undefined;
        return this.#definitions.put(vm, { ...definition, wantsProtection }, done, {
          ifHeld: action.ifHeld,
        });
      }
      case 'recordStop':
        return endReports
          ? endReports.addStopWithoutProcess(vm, action.epoch, {}, done)
          : answer(succeeded(DONE_INPUT));
      case 'propose':
        return ownership.propose([action.command], action.timeoutMs, (outcome) => {
          if (!outcome.ok || outcome.value.ok) return done(outcome);
          const [{ code }, { ifHeld }] = [outcome.value, action.command];
          const lostLease = code === 'leaseLost' && ifHeld;
          done(
            failed(
              lostLease ? leaseLostError(`stop "${vm}"`, lostLease) : changeRejectedError(code),
            ),
          );
        });
      case 'fenceOwner': {
        const onProof = mapToInput<FenceProof>(answer, (proof) => ({ type: 'fenced', proof }));
        if (action.by === undefined)
          return tellOrFail(this.#fencing.actor, { type: 'prove', vm, asker: onProof }, answer);
        return this.#sendRequest(action.by, { type: 'fence', vm }, onProof);
      }
      case 'admit': {
        const needs = this.knowledge.needsOf(vm);
        if (needs.ok) this.#hostChoiceByVm.set(vm, { facts: needs.value.facts, host: action.host });
        registerCleanUp(() => this.#hostChoiceByVm.delete(vm));
        return this.#askToAdmit(vm, action.host, { stateIsLost: action.stateIsLost }, answer);
      }
      case 'check':
        return runStepsWithoutClock(
          this.startChecks.admit(vm, action.spec, action.isRepeated),
          mapToInput(answer, (hasNoWarnings) => ({ type: 'admitted', hasNoWarnings })),
        );
      case 'findOtherWriters':
        return runStepsWithoutClock(
          this.writers.finder.beforeDomainAdoption(vm, action.spec),
          done,
        );
      case 'prepare': {
        const prepare = (onStillPreparing: OnSlowStart, prepared: Completion<void>): void =>
          registerCleanUp(
            view.embedderPreparations.prepare(
              { vm, from: null, onWait: onStillPreparing },
              prepared,
            ),
          );
        return this.#slowProcessTracker.start(vm, action.spec, prepare, done);
      }
      case 'boot':
        registerCleanUp(this.#slowProcessTracker.markStarting(vm, action.spec));
        if (action.failoverEpoch) endReports?.add(vm, action.failoverEpoch, 'fenced');
        if (action.wasBootChecked) return this.#boot(vm, action, done);
        return this.startChecks.ifDisksAreReady(vm, action.spec, done, () =>
          this.#boot(vm, action, done),
        );
      case 'expectDomain': {
        const spec = this.#definitions.get(vm)?.spec;
        const expect = (_: OnSlowStart, allowed: Completion<unknown>): void =>
          this.domains.perform(vm, action, allowed);
        if (spec === undefined) return this.domains.perform(vm, action, answer);
        return this.startChecks.ifDisksAreReady(vm, spec, answer, () =>
          this.#slowProcessTracker.start(vm, spec, expect, done),
        );
      }
      case 'dropCopies':
        return tellOrFail(node, { ...action, done }, done);
      case 'unregister':
        return adoption.giveUpOwnership(vm, action.isConfirmedOff, done);
      case 'resumeGuest':
        return tellOrFail(node, { ...action, guestName: vm, done }, done);
      case 'stopGuest': {
        const stop = (done: Completion<void>): void =>
          tellOrFail(node, { ...action, guestName: vm, done }, done);
        return this.#slowProcessTracker.stop(vm, action.force, stop, done);
      }
      default:
        return this.domains.perform(vm, action, answer);
    }
  }

  #askToAdmit(vm: string, host: string, terms: AdmitTerms, done: Completion<AdmitAnswer>): void {
    this.#sendRequest(host, { type: 'admit', vm, ...terms }, (admitted) => {
      if (admitted.ok) done(succeeded({ type: 'admitted', hasNoWarnings: admitted.value }));
      else done(succeeded({ type: 'refused', error: admitted.error }));
    });
  }

  #boot(vm: string, plan: BootAction, done: Completion<unknown>): void {
    const { adoption, ports } = this.#dependencies;
    const { spec } = plan;
    const problem = this.startChecks.refusalOf(vm, spec);
    if (problem !== null) return done(failed(problem));
    const adopt = (onProgress: OnSlowStart, adopted: Completion<unknown>): void => {
      const open = (opened: Completion<Guest>): void => {
        if (spec.kind === 'libvirt')
          this.domains.open(vm, spec, opened, { onProgress, knowledge: this.knowledge });
        else ports.open(vm, spec, opened, this.#definitions.get(vm)?.templates, onProgress);
      };
      const isDomain = spec.kind === 'libvirt';
      // The leader can then place the dead host's next VM while this one boots.
      if (plan.failoverEpoch) onProgress();
      const cause = causeOfUnaskedBoot(vm, plan, this.knowledge);
      adoption.adopt(
        { name: vm, plan, open, isDomain, cause, onStillPreparing: onProgress },
        adopted,
      );
    };
    this.#slowProcessTracker.start(vm, spec, adopt, done);
  }

  #sendRequest<R extends VmRequest>(
    peer: string,
    request: R,
    done: Completion<VmAnswerTo<R>>,
  ): void {
    const { self, view } = this.#dependencies;
    const kind = EVENT_KIND_BY_REQUEST[request.type];
    const caused = kind ? { ...request, cause: view.causes.of(kind, request.vm) } : request;
    if (peer === self) this.#serve(caused, done as Completion<unknown>);
    else this.call<R>(peer, caused, done);
  }

  call<R extends VmCallRequest>(
    peer: string,
    request: R,
    done: Completion<VmAnswerTo<R>>,
    timeoutMs?: number,
  ): void {
    if (!this.#dependencies.view.links.has(peer)) return done(failed(noAnswerError(peer)));
    const onProgress = isStartOrStopRequest(request)
      ? () => this.#onStarting(request.vm)
      : undefined;
    this.#peerCalls.call(peer, request, done, { timeoutMs, onProgress });
  }
}

function embeddedHostError(host: string): DwcpError {
  const what = `"${host}" is embedded in another program, and takes no operator's requests`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Use that program.' });
}

function mapToInput<T>(answer: Completion<VmInput>, toInput: (value: T) => VmInput): Completion<T> {
  return (outcome) => answer(outcome.ok ? succeeded(toInput(outcome.value)) : outcome);
}
