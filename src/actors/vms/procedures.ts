/**
 * The actor that runs the VM operations of `protocols/vms/` (define, start, stop, failover). It
 * steps each operation's state machine and passes the actions that it requests to `perform`.
 */

import type { VmAction, VmCore, VmInput } from '../../protocols/vms/procedure.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, failed } from '../../util/errors.ts';
import { attempt, callCatching } from '../../util/steps.ts';
import { tooManyCallsError } from '../calls.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';

export type PortAction = Exclude<VmAction, { readonly type: 'watchLog' }>;

export interface ProcedureDependencies {
  /** `atEnd` takes what has to be called once the procedure has ended. */
  readonly perform: (
    vm: string,
    action: PortAction,
    done: Completion<VmInput>,
    atEnd: (cleanUp: () => void) => void,
  ) => void;
  readonly onLogChange: (listener: (vm: string) => void) => void;
  readonly audit: (vm: string, message: string) => void;
}

/** A running VM operation: its state machine, and the callback that gets its result. */
interface Run {
  readonly core: VmCore<unknown>;
  readonly done: Completion<never>;
}

export type ProceduresMessage =
  /**
   * Starts a VM operation. If the actor refuses this message, the sender must call `done` itself.
   */
  | ({ readonly type: 'run' } & Run)
  | { readonly type: 'input'; readonly id: number; readonly input: VmInput }
  | { readonly type: 'logChanged'; readonly vm: string };

type Context = ActorContext<ProceduresMessage>;

const RUNNING_MAX = 4_096;

export function procedureActor(
  dependencies: ProcedureDependencies,
): SpawnOptions<Procedures, ProceduresMessage> {
  return {
    name: 'vm-procedures',
    mailboxLimit: RUNNING_MAX,
    initialState: (context) => new Procedures(dependencies, context),
    behavior: (procedures, message, context) => {
      procedures.receive(message, context);
      return procedures;
    },
  };
}

class Procedures {
  readonly #dependencies: ProcedureDependencies;
  readonly #running = new Map<number, Run>();
  /** The operations that wait for a change in the replicated log: the VM's name by operation id. */
  readonly #watching = new Map<number, string>();
  readonly #cleanUps = new Map<number, () => void>();
  #lastId = 0;

  constructor(dependencies: ProcedureDependencies, context: Context) {
    this.#dependencies = dependencies;
    // If our mailbox is full, a notification of a log change is lost. The waiting operation then
    // notices the change when its timeout fires.
    const changed = context.listener<string>((vm) => ({ type: 'logChanged', vm }));
    dependencies.onLogChange((vm) => {
      if (this.#watching.size > 0) changed(vm);
    });
  }

  receive(message: ProceduresMessage, context: Context): void {
    switch (message.type) {
      case 'run':
        if (this.#running.size >= RUNNING_MAX) {
          return context.effect(() => message.done(failed(tooManyCallsError())));
        }
        this.#lastId += 1;
        this.#running.set(this.#lastId, message);
        return this.#step(this.#lastId, { type: 'begin' }, context);
      case 'input':
        return this.#step(message.id, message.input, context);
      case 'logChanged':
        for (const [id, vm] of [...this.#watching]) {
          if (vm === message.vm) this.#step(id, { type: 'logChanged' }, context);
        }
    }
  }

  #step(id: number, input: VmInput, context: Context): void {
    const run = this.#running.get(id);
    assert(run !== undefined, 'only a running procedure gets input');
    const { vm } = run.core;
    // A core throws for a definition that it cannot read. That must not end the other VMs' work.
    const stepped = attempt(() => run.core.step(input));
    const effects = stepped.ok ? stepped.value : [{ type: 'finish', outcome: stepped } as const];
    for (const effect of effects) {
      switch (effect.type) {
        case 'finish':
          this.#running.delete(id);
          if (this.#watching.delete(id)) context.cancelTimer(String(id));
          context.effect(() => {
            this.#cleanUps.get(id)?.();
            this.#cleanUps.delete(id);
            (run.done as Completion<unknown>)(effect.outcome);
          });
          break;
        case 'audit':
          context.effect(() => this.#dependencies.audit(vm, effect.message));
          break;
        case 'watchLog': {
          const timeoutMessage = { type: 'input', id, input: { type: 'timeout' } } as const;
          this.#watching.set(id, vm);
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
    const atEnd = (cleanUp: () => void): void => void this.#cleanUps.set(id, cleanUp);
    context.effect(() =>
      callCatching((answer) => this.#dependencies.perform(vm, action, answer, atEnd), done),
    );
  }
}
