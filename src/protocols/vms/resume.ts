/**
 * `dwcp vm resume`. It runs on the host that took the command, and then on the VM's owner. Each
 * first catches up with the log, so a host that is cut off resumes nothing.
 */

import type { VmOwnership } from '../../ports/ownership/types.ts';
import type { VmProblemCause } from '../../ports/vm-problems.ts';
import type { VmPlace } from '../../ports/vms.ts';
import { DwcpError } from '../../util/errors.ts';
import { vmProblemError } from './problems.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
} from './procedure.ts';

type Phase = 'catchingUp' | 'surveying' | 'resuming';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['surveying', 'resuming', 'ended'],
  surveying: ['resuming', 'ended'],
  resuming: ['ended'],
  ended: [],
};

const RESUMABLE_CAUSES: readonly VmProblemCause[] = ['ioError', 'watchdog'];

export class Resume extends Procedure<Phase, VmPlace> {
  readonly #requestedEpoch: number | null;
  #owner = '';

  /** Another host's request names an epoch, so that it cannot affect a later run of the VM. */
  constructor(vm: string, knowledge: HostKnowledge, requestedEpoch: number | null = null) {
    super(vm, knowledge, TRANSITIONS);
    this.#requestedEpoch = requestedEpoch;
  }

  protected advance(phase: Phase | 'new'): VmEffects<VmPlace> {
    const { vm, knowledge } = this;
    if (phase === 'new') return this.enter('catchingUp', { type: 'catchUp' });
    if (phase === 'resuming') return this.succeed({ vm, host: this.#owner });
    const entry = knowledge.log().get(vm);
    if (entry === null) return this.fail(notRunningError(vm));
    const { owner, epoch } = entry;
    const isOwner = owner === knowledge.self;
    if (this.#requestedEpoch !== null && !(isOwner && epoch === this.#requestedEpoch))
      return this.fail(ownerChangedError(vm));
    this.#owner = owner;
    if (isOwner) return this.enter('resuming', { type: 'resumeGuest' });
    // In a large cluster, the survey opens a link to the owner.
    if (phase === 'catchingUp' && !knowledge.isLinkUpTo(owner))
      return this.enter('surveying', { type: 'survey' });
    const request = { type: 'resume', vm, epoch } as const;
    return this.enter('resuming', { type: 'ask', host: owner, request });
  }
}

/** A host's process of a VM, at the moment at which it would be resumed. */
export interface PausedProcess {
  readonly vm: string;
  readonly host: string;
  readonly isMigrating: boolean;
  readonly isFrozen: boolean;
  readonly problem: VmProblemCause | null;
}

/** Null if the process may run. `entry` must come from a log that has just caught up. */
export function resumeRefusal(
  { vm, host, isMigrating, isFrozen, problem }: PausedProcess,
  entry: VmOwnership | null,
): DwcpError | null {
  if (entry?.owner !== host) return ownerChangedError(vm);
  if (problem !== null && !RESUMABLE_CAUSES.includes(problem))
    return vmProblemError(vm, host, problem);
  if (!isMigrating && !isFrozen && entry.migration === null) return null;
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is migrating, or frozen on ${host}`, {
    hint: `Wait until its migration has ended, or cancel it. See on ${host}: dwcp migrations`,
  });
}

function notRunningError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no host runs a VM "${vm}"`, {
    hint: 'Only a paused VM can be resumed. See all VMs with: dwcp vm list --all',
  });
}

function ownerChangedError(vm: string): DwcpError {
  const what = `"${vm}" was not resumed: it has been stopped, restarted or given to another host`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See where it is with: dwcp vm list --all',
  });
}
