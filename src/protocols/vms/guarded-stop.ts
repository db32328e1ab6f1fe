/**
 * The owner's part in a stop with `ifHeld`. A kill cannot be undone, so the log first accepts the
 * intent under the lease. The request names its run, and so cannot hit one that a successor starts.
 */

import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import { LOCAL_LOG_APPLY_TIMEOUT_MS } from './errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
  type VmRequest,
} from './procedure.ts';
import { isStopping } from './restart/wanted.ts';

type Phase = 'committingIntent' | 'stopping';
type StopRequest = Extract<VmRequest, { readonly type: 'stop' | 'alreadyOff' }>;

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['committingIntent'],
  committingIntent: ['stopping', 'ended'],
  stopping: ['ended'],
  ended: [],
};

export class GuardedStop extends Procedure<Phase, void> {
  readonly #request: StopRequest;

  constructor(request: StopRequest, knowledge: HostKnowledge) {
    super(request.vm, knowledge, TRANSITIONS);
    this.#request = request;
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { ifHeld, ...request } = this.#request;
    switch (phase) {
      case 'new':
        return this.enter('committingIntent', {
          type: 'propose',
          command: { ...this.#intent(), ifHeld },
          timeoutMs: LOCAL_LOG_APPLY_TIMEOUT_MS,
        });
      case 'committingIntent':
        return this.enter('stopping', { type: 'ask', host: this.knowledge.self, request });
      case 'stopping':
        return this.succeed();
    }
  }

  /**
   * A run that is marked as stopped never boots again. So if the stop may be refused, or there is
   * nothing to mark, an empty entry carries the lease.
   */
  #intent(): OwnershipCommand {
    const { vm, knowledge } = this;
    const { self: host, bootId } = knowledge;
    const request = this.#request;
    const entry = knowledge.log().get(vm);
    const runsHere =
      entry?.owner === host && entry.epoch === request.epoch && knowledge.hasProcess(vm);
    const isKill = request.type === 'stop' && request.force && !knowledge.isMigrating(vm);
    return runsHere && isKill && knowledge.isDefined(vm) && !isStopping(vm, knowledge)
      ? { type: 'ended', vm, host, epoch: entry.epoch, ending: 'stopped', bootId }
      : { type: 'barrier', host };
  }
}
