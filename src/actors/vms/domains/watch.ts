/**
 * The actor that answers libvirt's hook, and looks at this host's managed domains in turn. It polls,
 * because libvirt sends no event for a snapshot or a change of autostart.
 */

import {
  type DomainStartQuery,
  type LocalLibvirt,
  UNDECIDED_CODE,
} from '../../../ports/domains.ts';
import { AdmitDomainStart } from '../../../protocols/vms/domains/admit.ts';
import { isOwnDomain } from '../../../protocols/vms/domains/discovery.ts';
import { wouldAbsenceProveRemoval } from '../../../protocols/vms/domains/mirror.ts';
import { ReconcileDomain } from '../../../protocols/vms/domains/reconcile.ts';
import type { HostKnowledge, VmProcedureCore } from '../../../protocols/vms/procedure.ts';
import { type Completion, DwcpError, failed, type Outcome } from '../../../util/errors.ts';
import { type InterruptibleWork, mapInterruptibly, runSlice } from '../../../util/slices.ts';
import { runStepsWithoutClock } from '../../../util/steps.ts';
import { schedulePoll } from '../../host/poll.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../../host/system.ts';
import type { WriterWatch } from '../writers/watch.ts';
import type { DomainDependencies, HostDomains } from './domains.ts';
import { discardOutdatedMemory } from './saved-memory.ts';

export interface WatchDependencies extends Pick<DomainDependencies, 'ownership' | 'warn'> {
  readonly libvirt: LocalLibvirt;
  readonly knowledge: HostKnowledge;
  readonly domains: HostDomains;
  readonly writers: WriterWatch | null;
  readonly run: (core: VmProcedureCore<void>, done: Completion<void>) => void;
}

type DomainWatchMessage =
  | { readonly type: 'poll' }
  | { readonly type: 'readAhead' }
  | { readonly type: 'planRound' }
  | { readonly type: 'ownershipChanged'; readonly vm: string }
  | { readonly type: 'pinged'; readonly isAnswered: boolean }
  | { readonly type: 'guarded'; readonly outcome: Outcome<void> }
  | { readonly type: 'reconciled'; readonly vm: string; readonly outcome: Outcome<void> };

type Context = ActorContext<DomainWatchMessage>;

const DOMAIN_POLL_INTERVAL_US = 1_000_000;
/** Bounds the load on libvirtd. A host with more domains sees an edit a few seconds later. */
const CONCURRENT_CHECKS_MAX = 8;

export function domainWatchActor(
  dependencies: WatchDependencies,
): SpawnOptions<DomainWatcher, DomainWatchMessage> {
  return {
    name: 'domains',
    mailboxLimit: 16,
    initialState: (context) => new DomainWatcher(dependencies, context),
    behavior: receive,
    onStop: (watch) => watch.stopServingHook(),
  };
}

class DomainWatcher {
  readonly stopServingHook: () => void;
  readonly #dependencies: WatchDependencies;
  readonly #reconcilingVms = new Set<string>();
  /** The last problem of each domain, and of the hook under the empty name. */
  readonly #lastProblemByVm = new Map<
    string,
    { readonly message: string; readonly count: number }
  >();
  /** libvirtd serves no client until it has tried to start the domains that have autostart. */
  #daemonState: 'unknown' | 'asked' | 'serving' = 'unknown';
  #vmsLeftInRound: string[] = [];
  #roundPlanningWork: InterruptibleWork<void> | null = null;
  #xmlParsingWork: InterruptibleWork<void> | null = null;
  #reservationWork: InterruptibleWork<{ vm: string; disks: string[] }[]> | null = null;

  constructor(dependencies: WatchDependencies, context: Context) {
    const { libvirt, domains } = dependencies;
    this.#dependencies = dependencies;
    this.stopServingHook = libvirt.hook.answerStartQueries((question, done) => {
      this.#admit(question, (verdict) => {
        if (verdict.ok) domains.allowed(question.name);
        else if (verdict.error.code !== UNDECIDED_CODE)
          dependencies.warn(
            { vm: question.name },
            `libvirt may not start it: ${verdict.error.message}`,
          );
        done(verdict);
      });
    });
    dependencies.ownership.onChange(
      context.listener<string>((vm) => ({ type: 'ownershipChanged', vm })),
    );
    this.#pingDaemon(context);
    schedulePoll(context, DOMAIN_POLL_INTERVAL_US);
  }

  receive(message: DomainWatchMessage, context: Context): void {
    if (message.type === 'poll') return this.#poll(context);
    if (message.type === 'readAhead') return this.#preparseDomainXml(context);
    if (message.type === 'planRound') return this.#continueRoundPlanning(context);
    if (message.type === 'ownershipChanged') return this.#lookSoon(message.vm, context);
    if (message.type === 'pinged') {
      this.#daemonState = message.isAnswered ? 'serving' : 'unknown';
      return;
    }
    if (message.type === 'guarded') return this.#report('', message.outcome, context);
    this.#reconcilingVms.delete(message.vm);
    this.#report(message.vm, message.outcome, context);
  }

  #admit(question: DomainStartQuery, done: Completion<void>): void {
    const { knowledge, domains, writers, ownership, run } = this.#dependencies;
    const { name, uuid, unguardedDisks } = question;
    if (unguardedDisks === undefined) {
      const mayBeAutostart = question.migrationId === null && knowledge.hasAutostart(name);
      if (mayBeAutostart && this.#daemonState !== 'serving')
        return done(failed(autostartError(name)));
      return run(new AdmitDomainStart(question, knowledge), done);
    }
    if (writers === null || ownership.hasCaughtUp?.() === false)
      return done(failed(new DwcpError(UNDECIDED_CODE, 'the agent has not read the log yet')));
    // libvirt has one domain for each name, so the VM's own is gone, even if the log does not say so yet.
    const isSuccessor =
      domains.domainKnowledge.get(name)?.spec.uuid !== uuid &&
      wouldAbsenceProveRemoval(name, knowledge);
    const vms = [...domains.managedVms(knowledge)].filter(({ vm }) => !isSuccessor || vm !== name);
    runStepsWithoutClock(writers.admitDomain({ name, uuid }, unguardedDisks, vms), done);
  }

  #pingDaemon(context: Context): void {
    const { libvirt } = this.#dependencies;
    if (this.#daemonState !== 'unknown' || !libvirt.isPresent()) return;
    this.#daemonState = 'asked';
    const done = context.completion<unknown>(({ ok }) => ({ type: 'pinged', isAnswered: ok }));
    context.effect(() => libvirt.list(done));
  }

  /** A domain that has just come, or is about to leave, does not wait for its turn. */
  #lookSoon(vm: string, context: Context): void {
    const { ownership, knowledge } = this.#dependencies;
    if (ownership.hasCaughtUp?.() === false || this.#reconcilingVms.has(vm)) return;
    if (knowledge.domains.get(vm) === null || !isOwnDomain(vm, knowledge)) return;
    this.#vmsLeftInRound = [vm, ...this.#vmsLeftInRound.filter((each) => each !== vm)];
    if (ownership.get(vm)?.migration) this.#reconcileNext(context);
  }

  /** What the hook goes by when no agent answers. Thousands of VMs take several polls. */
  #reserveNamesAndDisks(context: Context): void {
    const { libvirt, knowledge, domains } = this.#dependencies;
    this.#reservationWork ??= mapInterruptibly(
      domains.managedVms(knowledge),
      ({ vm, host, volumes }) => ({
        vm,
        disks: volumes
          .filter((each) => !each.isShareable && (each.isShared || host === knowledge.self))
          .map(({ location }) => location),
      }),
    );
    const slice = runSlice(context, this.#reservationWork);
    if (!slice.done) return;
    this.#reservationWork = null;
    const [names, paths] = [
      slice.value.map(({ vm }) => vm),
      slice.value.flatMap(({ disks }) => disks),
    ];
    context.effect(() => libvirt.hook.reserve(names, paths));
  }

  #poll(context: Context): void {
    const { ownership, domains, libvirt } = this.#dependencies;
    schedulePoll(context, DOMAIN_POLL_INTERVAL_US);
    context.effect(() => libvirt.retryOrphanCleanup());
    this.#pingDaemon(context);
    if (ownership.hasCaughtUp?.() === false) return;
    if (this.#xmlParsingWork === null) this.#preparseDomainXml(context);
    if (!runSlice(context, domains.parseDefinitions()).done) return;
    context.effect(() => discardOutdatedMemory(libvirt.savedMemories, this.#dependencies));
    const uuids = domains.uuids();
    const onHookUpdated = context.completion<void>((outcome) => ({ type: 'guarded', outcome }));
    context.effect(() => domains.hookUuidList.syncWithLog(uuids, onHookUpdated));
    if (libvirt.hook.isInstalled && this.#xmlParsingWork === null)
      this.#reserveNamesAndDisks(context);
    if (this.#vmsLeftInRound.length > 0) return this.#reconcileNext(context);
    this.#roundPlanningWork ??= this.#planRound(domains.all().map(([vm]) => vm));
    this.#continueRoundPlanning(context);
  }

  #continueRoundPlanning(context: Context): void {
    if (this.#roundPlanningWork === null) return;
    if (!runSlice(context, this.#roundPlanningWork).done)
      return context.setTimer('planRound', context.nowUs(), { type: 'planRound' });
    this.#roundPlanningWork = null;
    this.#reconcileNext(context);
  }

  #reconcileNext(context: Context): void {
    const { libvirt, knowledge, run } = this.#dependencies;
    if (this.#vmsLeftInRound.length === 0 || !libvirt.isPresent()) return;
    for (const vm of this.#vmsLeftInRound.splice(
      0,
      CONCURRENT_CHECKS_MAX - this.#reconcilingVms.size,
    )) {
      const done = context.completion<void>((outcome) => ({ type: 'reconciled', vm, outcome }));
      this.#reconcilingVms.add(vm);
      context.effect(() => run(new ReconcileDomain(vm, knowledge), done));
    }
  }

  #preparseDomainXml(context: Context): void {
    this.#xmlParsingWork ??= this.#dependencies.domains.preparseDomainXml();
    if (runSlice(context, this.#xmlParsingWork).done) this.#xmlParsingWork = null;
    else context.setTimer('readAhead', context.nowUs(), { type: 'readAhead' });
  }

  *#planRound(vms: readonly string[]): InterruptibleWork<void> {
    const ownVms = new Set<string>();
    for (const vm of vms) {
      yield;
      if (isOwnDomain(vm, this.#dependencies.knowledge)) ownVms.add(vm);
    }
    for (const vm of this.#lastProblemByVm.keys())
      if (vm !== '' && !ownVms.has(vm)) this.#lastProblemByVm.delete(vm);
    this.#vmsLeftInRound = [...ownVms].filter((vm) => !this.#reconcilingVms.has(vm));
  }

  /** Warns once, at the second look: the first may have met a domain that was just being killed. */
  #report(vm: string, outcome: Outcome<void>, context: Context): void {
    if (outcome.ok) return void this.#lastProblemByVm.delete(vm);
    const { message, hint } = outcome.error;
    const before = this.#lastProblemByVm.get(vm);
    const count = before?.message === message ? before.count + 1 : 1;
    this.#lastProblemByVm.set(vm, { message, count });
    if (count === 2)
      context.effect(() => this.#dependencies.warn({ ...(vm && { vm }), hint }, message));
  }
}

function autostartError(vm: string): DwcpError {
  const what = `libvirt is still starting, and leaves the autostart of "${vm}" to dwcp`;
  return new DwcpError('ERR_DWCP_GUEST_BUSY', what, {
    hint: 'dwcp starts it once it has a quorum, unless it was stopped.',
  });
}
