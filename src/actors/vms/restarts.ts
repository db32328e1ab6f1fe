/** The actor that reports this host's VMs that have ended or lack a process, and runs `RestartLoop`. */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { RunReportCommand } from '../../ports/ownership/history.ts';
import type { OwnershipAnswer } from '../../ports/ownership/types.ts';
import { isRunEndCurrent } from '../../protocols/ownership/wanted.ts';
import { startObstacleText } from '../../protocols/vms/errors.ts';
import type { HostKnowledge, VmProcedureCore } from '../../protocols/vms/procedure.ts';
import {
  type AttemptResult,
  CRASHES_PER_WINDOW_MAX,
  type LoopEffect,
  RestartLoop,
  type SlowVmStartInput,
} from '../../protocols/vms/restart/loop.ts';
import { type ArrivalFacts, missedRunReport } from '../../protocols/vms/restart/lost-arrival.ts';
import { Restart } from '../../protocols/vms/restart/restart.ts';
import { isStopping } from '../../protocols/vms/restart/wanted.ts';
import { Start } from '../../protocols/vms/start.ts';
import type { Completion } from '../../util/errors.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import { schedulePoll } from '../host/poll.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { EndReport, VmEndReports } from '../node/custody/end-reports.ts';
import type { NodeView } from '../view/view.ts';
import type { VmAdopter } from './adoption.ts';
import type { FencingDependencies } from './fencing.ts';

export interface RestartDependencies
  extends Pick<FencingDependencies, 'warn' | 'publishStartBlocker'> {
  readonly knowledge: HostKnowledge;
  readonly adoption: Pick<VmAdopter, 'strandedVms' | 'giveUpOwnership'>;
  readonly arrivalFacts: ArrivalFacts;
  readonly endReports: VmEndReports;
  readonly events: Pick<ClusterEvents, 'report'>;
  readonly ownership: Ownership;
  readonly view: NodeView;
  readonly run: (core: VmProcedureCore<unknown>, done: Completion<unknown>) => void;
}

export type RestartMessage =
  | SlowVmStartInput
  | AttemptResult
  | { readonly type: 'poll' }
  | { readonly type: 'reported'; readonly vm: string; readonly isDone: boolean };

type Context = ActorContext<RestartMessage>;

const POLL_INTERVAL_US = 1_000_000;
/** A VM has no process for a moment whenever it starts, ends or arrives. */
const STRANDED_GRACE_US = 3_000_000;
const CONCURRENT_END_REPORTS_MAX = 32;

export function restartActor(
  dependencies: RestartDependencies,
): SpawnOptions<RestartActor, RestartMessage> {
  return {
    name: 'restarts',
    // One waiting poll serves for all, and a slow start is reported again.
    mailboxLimit: 1,
    initialState: (context) => new RestartActor(dependencies, context),
    behavior: receive,
  };
}

class RestartActor {
  readonly #dependencies: RestartDependencies;
  readonly #restartLoop: RestartLoop;
  readonly #vmsWithEndReportInFlight = new Set<string>();
  #strandedSinceUsByVm = new Map<string, number>();

  constructor(dependencies: RestartDependencies, context: Context) {
    this.#dependencies = dependencies;
    this.#restartLoop = new RestartLoop(dependencies.knowledge, context.nowUs());
    dependencies.view.restartErrorByVm = this.#restartLoop.lastFailureByVm;
    dependencies.endReports.onAdded = context.listener<string>(() => ({ type: 'poll' }));
    schedulePoll(context, POLL_INTERVAL_US);
  }

  receive(message: RestartMessage, context: Context): void {
    if (message.type === 'reported') {
      this.#vmsWithEndReportInFlight.delete(message.vm);
      return message.isDone ? this.#reportPendingRunEnds(context) : undefined;
    }
    if (message.type === 'poll') {
      schedulePoll(context, POLL_INTERVAL_US);
      // The node's own poll rests while this host has no VM.
      this.#dependencies.view.setLeader(this.#dependencies.ownership.group());
      // While the log is being replayed, definitions and stops may still be missing.
      if (this.#dependencies.ownership.hasCaughtUp?.() === false) return;
      this.#reportPendingRunEnds(context);
      this.#resolveStrandedVms(context);
    }
    for (const effect of this.#restartLoop.step({ ...message, nowUs: context.nowUs() }))
      this.#perform(effect, context);
  }

  #resolveStrandedVms(context: Context): void {
    const { adoption, view, knowledge } = this.#dependencies;
    const nowUs = context.nowUs();
    const stranded = adoption.strandedVms();
    const sinceUsOf = (vm: string): number => this.#strandedSinceUsByVm.get(vm) ?? nowUs;
    this.#strandedSinceUsByVm = new Map(stranded.map(({ vm }) => [vm, sinceUsOf(vm)]));
    const unknownVms = new Set<string>();
    for (const { vm, mayRun } of stranded) {
      const hasLasted = nowUs - sinceUsOf(vm) >= STRANDED_GRACE_US;
      if (mayRun && hasLasted) unknownVms.add(vm);
      // An interrupted start ends like a failed one. With an owner, the VM would seem to run.
      if (!mayRun && (hasLasted || isStopping(vm, knowledge)))
        context.effect(() => adoption.giveUpOwnership(vm, false, () => {}));
    }
    view.problems.setAll('noRecord', unknownVms);
  }

  #reportPendingRunEnds(context: Context): void {
    for (const [vm, end] of this.#dependencies.endReports.pending) {
      if (
        this.#vmsWithEndReportInFlight.size < CONCURRENT_END_REPORTS_MAX &&
        !this.#vmsWithEndReportInFlight.has(vm) &&
        !this.#dependencies.endReports.vmsBeingExplained.has(vm)
      )
        this.#report(vm, end, context);
    }
  }

  #reportMissedRun(report: RunReportCommand, context: Context): void {
    const { vm } = report;
    // While this host owns the VM, the source would take the report for a successful migration.
    if (this.#dependencies.ownership.get(vm) !== null) return;
    this.#vmsWithEndReportInFlight.add(vm);
    const done = context.completion<OwnershipAnswer>((answer) => {
      return { type: 'reported', vm, isDone: answer.ok && answer.value.ok };
    });
    context.effect(() => this.#dependencies.ownership.propose([report], null, done));
  }

  #report(vm: string, end: EndReport, context: Context): void {
    // First, because only the stored report of the end makes a restarted agent try this again.
    const missedRun = missedRunReport(vm, end.epoch, this.#dependencies.arrivalFacts);
    if (missedRun !== null) return this.#reportMissedRun(missedRun, context);
    const { knowledge, endReports, ownership } = this.#dependencies;
    const log = knowledge.log();
    const isRunEndRelevant = knowledge.isDefined(vm) && isRunEndCurrent(end, log.histories.get(vm));
    // An autostart that is switched on later must not act on a boot that is long past.
    const ending =
      end.ending === 'shutDown' && !knowledge.hasAutostart(vm) ? 'stopped' : end.ending;
    // Before data format 4 the report stays here, and a VM without one stays off.
    const isStoppedAndUnowned = ending === 'stopped' && log.get(vm) === null;
    if (isRunEndRelevant && !log.format.hasWantedStates && !isStoppedAndUnowned) return;
    this.#vmsWithEndReportInFlight.add(vm);
    const done = context.completion<void>(({ ok }) => ({ type: 'reported', vm, isDone: ok }));
    // The history also has the end of a VM that nothing would restart.
    const isForHistory = log.format.hasEvents && !knowledge.isDefined(vm);
    if (!(isRunEndRelevant || isForHistory) || !log.format.hasWantedStates)
      return context.effect(() => endReports.remove(vm, end, done));
    const onProposed: Completion<unknown> = (answer) =>
      answer.ok ? endReports.remove(vm, end, done) : done(answer);
    context.effect(() =>
      ownership.propose([{ type: 'ended', vm, ...end, ending }], null, onProposed),
    );
  }

  #perform(effect: LoopEffect, context: Context): void {
    const { knowledge, endReports, events, warn, publishStartBlocker } = this.#dependencies;
    const { vm } = effect;
    switch (effect.type) {
      case 'restartHere':
        return this.#attemptRestart(new Restart(vm, knowledge), () => knowledge.self, context);
      case 'restartElsewhere': {
        const start = new Start(vm, undefined, knowledge, { failedHosts: effect.failedHosts });
        return this.#attemptRestart(start, () => start.bootHost, context);
      }
      case 'giveUp':
        return context.effect(() => {
          endReports.add(vm, effect.epoch, 'crashLoop');
          warn(
            { vm },
            `it has crashed ${CRASHES_PER_WINDOW_MAX} times in a row, and is not restarted again`,
          );
        });
      case 'waits':
        return context.effect(() => {
          const { message, hint } = effect.error;
          warn({ vm, hint }, `its restart failed and will be retried: ${message}`);
          publishStartBlocker(vm, startObstacleText(effect.error));
          events.report({ kind: 'start', result: 'failed', via: 'restart', vm, detail: message });
        });
    }
  }

  #attemptRestart(
    core: VmProcedureCore<unknown>,
    host: () => string | null,
    context: Context,
  ): void {
    const onAttemptDone = context.completion<unknown>((outcome) => {
      return { type: 'tried', vm: core.vm, host: host(), error: outcome.ok ? null : outcome.error };
    });
    context.effect(() => this.#dependencies.run(core, onAttemptDone));
  }
}
