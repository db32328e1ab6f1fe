/**
 * The actor that runs the VM operations of `protocols/vms/` (define, start, stop, failover). It
 * steps each operation's state machine and passes the actions that it requests to `perform`.
 */

import type { VmAction, VmInput, VmProcedureCore } from '../../protocols/vms/procedure.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, failed } from '../../util/errors.ts';
import { attempt, callWithThrowAsFailure } from '../../util/steps.ts';
import { tooManyCallsError } from '../calls.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';

export type PortAction = Exclude<VmAction, { readonly type: 'watchLog' | 'wait' }>;

export interface ProcedureDependencies {
  /** `registerCleanUp` takes what has to be called once the procedure has ended. */
  readonly perform: (
    vm: string,
    action: PortAction,
    done: Completion<VmInput>,
    registerCleanUp: (cleanUp: () => void) => void,
  ) => void;
  readonly onLogChange: (listener: (vm: string) => void) => void;
  readonly audit: (vm: string, message: string) => void;
  readonly publishStartBlocker: (vm: string, obstacle: string) => void;
}

/** A running VM operation: its state machine, and the callback that gets its result. */
interface RunningProcedure {
  readonly core: VmProcedureCore<unknown>;
  readonly done: Completion<never>;
}

export type ProceduresMessage =
  /**
   * Starts a VM operation. If the actor refuses this message, the sender must call `done` itself.
   */
  | ({ readonly type: 'run' } & RunningProcedure)
  | { readonly type: 'input'; readonly id: number; readonly input: VmInput }
  | { readonly type: 'logChanged'; readonly vm: string };

type Context = ActorContext<ProceduresMessage>;

const RUNNING_PROCEDURES_MAX = 4_096;

export function vmProcedureActor(
  dependencies: ProcedureDependencies,
): SpawnOptions<ProcedureActor, ProceduresMessage> {
  return {
    name: 'vm-procedures',
    mailboxLimit: RUNNING_PROCEDURES_MAX,
    initialState: (context) => new ProcedureActor(dependencies, context),
    behavior: receive,
  };
}

class ProcedureActor {
  readonly #dependencies: ProcedureDependencies;
  readonly #runningById = new Map<number, RunningProcedure>();
  /** The operations that wait for a change in the replicated log: the VM's name by operation id. */
  readonly #watchedVmByProcedureId = new Map<number, string>();
  readonly #cleanUpsByProcedureId = new Map<number, readonly (() => void)[]>();
  #lastProcedureId = 0;

  constructor(dependencies: ProcedureDependencies, context: Context) {
    this.#dependencies = dependencies;
    // If our mailbox is full, a notification of a log change is lost. The waiting operation then
    // notices the change when its timeout fires.
    const notifyLogChanged = context.listener<string>((vm) => ({ type: 'logChanged', vm }));
    dependencies.onLogChange((vm) => {
      if (this.#watchedVmByProcedureId.size > 0) notifyLogChanged(vm);
    });
  }

  receive(message: ProceduresMessage, context: Context): void {
    switch (message.type) {
      case 'run':
        if (this.#runningById.size >= RUNNING_PROCEDURES_MAX) {
          return context.effect(() => message.done(failed(tooManyCallsError())));
        }
        this.#lastProcedureId += 1;
        this.#runningById.set(this.#lastProcedureId, message);
        return this.#step(this.#lastProcedureId, { type: 'begin' }, context);
      case 'input':
        return this.#step(message.id, message.input, context);
      case 'logChanged':
        for (const [id, vm] of [...this.#watchedVmByProcedureId]) {
          if (vm === message.vm) this.#step(id, { type: 'logChanged' }, context);
        }
    }
  }

  #step(id: number, input: VmInput, context: Context): void {
    const run = this.#runningById.get(id);
    assert(run !== undefined, 'only a running procedure gets input');
    const { vm } = run.core;
    // A core throws for a definition that it cannot read. That must not end the other VMs' work.
    const stepOutcome = attempt(() => run.core.step(input));
    const effects = stepOutcome.ok
      ? stepOutcome.value
      : [{ type: 'finish', outcome: stepOutcome } as const];
    for (const effect of effects) {
      switch (effect.type) {
        case 'finish':
          this.#runningById.delete(id);
          if (this.#watchedVmByProcedureId.delete(id)) context.cancelTimer(String(id));
          context.effect(() => {
            for (const cleanUp of this.#cleanUpsByProcedureId.get(id) ?? []) cleanUp();
            this.#cleanUpsByProcedureId.delete(id);
            (run.done as Completion<unknown>)(effect.outcome);
          });
          break;
        case 'audit':
          context.effect(() => this.#dependencies.audit(vm, effect.message));
          break;
        case 'publishObstacle':
          context.effect(() => this.#dependencies.publishStartBlocker(vm, effect.obstacle));
          break;
        case 'wait':
        case 'watchLog': {
          const timeoutMessage = { type: 'input', id, input: { type: 'timeout' } } as const;
          if (effect.type === 'watchLog') this.#watchedVmByProcedureId.set(id, vm);
          context.setTimer(String(id), context.nowUs() + effect.timeoutMs * 1000, timeoutMessage);
          break;
        }
        default:
          this.#perform(id, vm, effect, context);
      }
    }
  }

  #perform(id: number, vm: string, action: PortAction, context: Context): void {
    const done = context.completion<VmInput>((outcome) => {
      const input: VmInput = outcome.ok ? outcome.value : { type: 'failed', error: outcome.error };
      return { type: 'input', id, input };
    });
    const cleanUps = this.#cleanUpsByProcedureId;
    const registerCleanUp = (cleanUp: () => void): void =>
      void cleanUps.set(id, [...(cleanUps.get(id) ?? []), cleanUp]);
    context.effect(() =>
      callWithThrowAsFailure(
        (answer) => this.#dependencies.perform(vm, action, answer, registerCleanUp),
        done,
      ),
    );
  }
}
