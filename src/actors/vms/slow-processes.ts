/** Lists the VMs that are starting on this host, and passes on the progress of slow starts and exits. */

import type { SlowProcessReport } from '../../ports/vmm/progress.ts';
import type { StoredSpec, VmHostServices } from '../../ports/vms.ts';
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
  readonly #markCountByVm = new Map<string, number>();

  constructor(dependencies: SlowProcessTrackerDependencies, reportProgress: (vm: string) => void) {
    this.#dependencies = dependencies;
    this.#reportProgress = reportProgress;
  }

  /** Other VMs are placed meanwhile, so this one counts as being here until the result is called. */
  markStarting(vm: string, spec: StoredSpec): () => void {
    const { startingVms } = this.#dependencies.view;
    const counts = this.#markCountByVm;
    counts.set(vm, (counts.get(vm) ?? 0) + 1);
    const facts = attempt(() => vmFactsOfSpec(vm, spec));
    if (facts.ok && !startingVms.has(vm))
      startingVms.set(vm, {
        pid: null,
        facts: { ...facts.value, held: 'the VM is starting', isStarting: true },
      });
    return () => {
      const count = (counts.get(vm) ?? 0) - 1;
      if (count > 0) return void counts.set(vm, count);
      counts.delete(vm);
      startingVms.delete(vm);
    };
  }

  start(
    vm: string,
    spec: StoredSpec,
    start: (onProgress: OnSlowStart, done: Completion<unknown>) => void,
    done: Completion<unknown>,
  ): void {
    const unmark = this.markStarting(vm, spec);
    const onProgress: OnSlowStart = (slowProcess) => {
      const starting = this.#dependencies.view.startingVms.get(vm);
      if (starting) starting.pid = slowProcess?.pid ?? null;
      this.#reportProgress(vm);
    };
    start(onProgress, (outcome) => {
      unmark();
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
    const starting = view.startingVms.get(vm);
    if (pid === undefined && starting)
      return done(failed(stillStartingError(vm, self, starting.pid)));
    const stopWatchingExit =
      isKill && pid ? ports.watchExitProgress?.(pid, () => this.#reportProgress(vm)) : undefined;
    stop((outcome) => {
      stopWatchingExit?.();
      done(outcome);
    });
  }
}
