/** Passes on the progress of VMs that are slow to start or to exit on this host. */

import type { SlowProcessReport } from '../../ports/vmm/progress.ts';
import type { StoredSpec, VmHostServices } from '../../ports/vms.ts';
import { VM_STARTING_REASON } from '../../protocols/compat/vm-facts.ts';
import { stillStartingError } from '../../protocols/vms/errors.ts';
import { type Completion, failed } from '../../util/errors.ts';
import { attempt } from '../../util/steps.ts';
import { vmFactsOfSpec } from '../definitions/definition.ts';
import type { NodeView } from '../view/view.ts';

export interface SlowProcessTrackerDependencies {
  readonly self: string;
  readonly view: NodeView;
  readonly ports: Pick<VmHostServices, 'watchExitProgress'>;
}

/** Without a process, the embedder's program still prepares for the VM, or its boot has just begun. */
export type OnSlowStart = (process?: SlowProcessReport) => void;

export class SlowProcessTracker {
  readonly #dependencies: SlowProcessTrackerDependencies;
  readonly #reportProgress: (vm: string) => void;

  constructor(dependencies: SlowProcessTrackerDependencies, reportProgress: (vm: string) => void) {
    this.#dependencies = dependencies;
    this.#reportProgress = reportProgress;
  }

  /**
   * Other VMs are placed meanwhile, so a slow one counts as being here until `start` completes. One
   * that the embedder prepares for counts at once, because the log may not name this host yet.
   */
  start(
    vm: string,
    spec: StoredSpec,
    start: (onProgress: OnSlowStart, done: Completion<unknown>) => void,
    done: Completion<unknown>,
  ): void {
    const { slowStartingVms, embedderPreparations } = this.#dependencies.view;
    let isMarkedStarting = false;
    const markStarting = (pid: number | null): void => {
      isMarkedStarting = true;
      const facts = attempt(() => vmFactsOfSpec(vm, spec));
      if (facts.ok)
        slowStartingVms.set(vm, {
          pid,
          facts: { ...facts.value, held: VM_STARTING_REASON, isStarting: true },
        });
    };
    const onProgress: OnSlowStart = (slowProcess) => {
      markStarting(slowProcess?.pid ?? null);
      this.#reportProgress(vm);
    };
    if (embedderPreparations.isPreparationNeeded() && !slowStartingVms.has(vm)) markStarting(null);
    start(onProgress, (outcome) => {
      if (isMarkedStarting) slowStartingVms.delete(vm);
      done(outcome);
    });
  }

  stop(
    vm: string,
    isKill: boolean,
    stop: (done: Completion<void>) => void,
    done: Completion<void>,
  ): void {
    const { self, view, ports } = this.#dependencies;
    const pid = view.guests.get(vm)?.pid;
    const slowStart = view.slowStartingVms.get(vm);
    if (pid === undefined && slowStart)
      return done(failed(stillStartingError(vm, self, slowStart.pid)));
    const stopWatchingExit =
      isKill && pid ? ports.watchExitProgress?.(pid, () => this.#reportProgress(vm)) : undefined;
    stop((outcome) => {
      stopWatchingExit?.();
      done(outcome);
    });
  }
}
