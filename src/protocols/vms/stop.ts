/**
 * Runs `dwcp vm stop` on the agent that received the command: asks the VM's owner to stop it, and
 * waits until the replicated log shows that the VM has no owner.
 */

import type { StopOptions, VmPlace } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { unknownVmError } from '../placement/unknown-vm.ts';
import { isStartingOn, secondCopyRefusal } from './choice.ts';
import {
  LOCAL_LOG_APPLY_TIMEOUT_MS,
  logConfirmationTimeoutError,
  stillStartingError,
} from './errors.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  trustsPeers,
  type VmEffects,
  type VmInput,
  type VmRequest,
} from './procedure.ts';
import { isStopping, lastRunEnd, wouldStopChangeState } from './restart/wanted.ts';

type Phase = 'searching' | 'surveying' | 'stopping' | 'awaitingLog';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['searching', 'surveying', 'stopping', 'ended'],
  searching: ['surveying', 'stopping', 'ended'],
  surveying: ['stopping', 'ended'],
  stopping: ['awaitingLog', 'ended'],
  awaitingLog: ['ended'],
  ended: [],
};

export class Stop extends Procedure<Phase, VmPlace> {
  readonly #options: StopOptions;
  /** The VM's owner and epoch when the command arrived. */
  #ownerHost = '';
  #epoch = 0;
  /** The VM had no owner, so those are of its last run. */
  #isAskingLastOwner = false;
  /** The owner is away, but had reported that the VM ended. So only its wanted state is left to change. */
  #hasVmEndedOnAbsentOwner = false;

  constructor(vm: string, options: StopOptions, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
    this.#options = options;
  }

  override step(input: VmInput): VmEffects<VmPlace> {
    const isUnknownToLastOwner =
      this.#isAskingLastOwner &&
      input.type === 'failed' &&
      input.error.code === 'ERR_DWCP_GUEST_UNKNOWN';
    return isUnknownToLastOwner ? this.fail(notRunningError(this.vm)) : super.step(input);
  }

  protected advance(phase: Phase | 'new', input: VmInput): VmEffects<VmPlace> {
    const { vm } = this;
    const host = this.#ownerHost;
    switch (phase) {
      case 'new':
        return this.#mayEmbedderBePreparing() ? this.#searchForStartingHost() : this.#begin();
      case 'searching': {
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        const startingHost = input.cluster.hosts.find((each) => isStartingOn(each, vm));
        return startingHost ? this.fail(stillStartingError(vm, startingHost.name)) : this.#begin();
      }
      case 'surveying': {
        assert(input.type === 'surveyed', 'a survey is answered with the cluster');
        // With `--already-off`, refuse if any host still has a process of the VM. Unregistering the
        // VM would destroy a frozen copy on another host, which may be the last copy.
        const refusal = this.#options.alreadyOff
          ? secondCopyRefusal(vm, host, input.cluster)
          : null;
        this.#hasVmEndedOnAbsentOwner = this.#hasEndedOnAbsentHost();
        return refusal === null ? this.#sendStopRequest() : this.fail(refusal);
      }
      case 'stopping':
        if (this.#isStopInLocalLog()) return this.succeed({ vm, host });
        return this.enter('awaitingLog', {
          type: 'watchLog',
          timeoutMs: LOCAL_LOG_APPLY_TIMEOUT_MS,
        });
      case 'awaitingLog': {
        if (this.#isStopInLocalLog()) return this.succeed({ vm, host });
        if (input.type !== 'timeout') return [];
        const { force, alreadyOff } = this.#options;
        return this.fail(
          force || alreadyOff ? logConfirmationTimeoutError(vm, host) : notPoweredOffError(vm),
        );
      }
    }
  }

  /**
   * A program prepares for a VM before the log names its host. A stop that changes the wanted state
   * need not look for that host, because it prevents the boot.
   */
  #mayEmbedderBePreparing(): boolean {
    const { vm, knowledge } = this;
    if (knowledge.needsPreparation?.() !== true) return false;
    return knowledge.log().get(vm) === null && !wouldStopChangeState(vm, knowledge);
  }

  #searchForStartingHost(): VmEffects<VmPlace> {
    const { vm, knowledge } = this;
    if (knowledge.isStartingOrAdopting(vm))
      return this.fail(stillStartingError(vm, knowledge.self));
    return knowledge.isDefined(vm) ? this.enter('searching', { type: 'survey' }) : this.#begin();
  }

  #begin(): VmEffects<VmPlace> {
    const { log, self, isLinkUpTo, isDefined } = this.knowledge;
    const entry = log().get(this.vm) ?? this.#lastRun();
    if (entry === null)
      return this.fail(isDefined(this.vm) ? notRunningError(this.vm) : unknownVmError(this.vm, []));
    this.#isAskingLastOwner = log().get(this.vm) === null;
    this.#ownerHost = entry.owner;
    this.#epoch = entry.epoch;
    // In a large cluster, this host may have no link to the owner yet. Collecting the state of all
    // hosts (`survey`) opens one.
    const isReachable = entry.owner === self || isLinkUpTo(entry.owner);
    if (isReachable && !this.#options.alreadyOff) return this.#sendStopRequest();
    return this.enter('surveying', { type: 'survey' });
  }

  /** A VM that is off may be waiting to start again, which a stop prevents. */
  #lastRun(): { readonly owner: string; readonly epoch: number } | null {
    const { vm, knowledge } = this;
    const history = knowledge.log().histories.get(vm);
    if (history === null || !(knowledge.hasAutostart(vm) || wouldStopChangeState(vm, knowledge)))
      return null;
    const { lastOwner, lastEpoch } = history;
    const isHandledLocally =
      wouldStopChangeState(vm, knowledge) &&
      trustsPeers(knowledge) &&
      !knowledge.isLinkUpTo(lastOwner);
    return { owner: isHandledLocally ? knowledge.self : lastOwner, epoch: lastEpoch };
  }

  #hasEndedOnAbsentHost(): boolean {
    const { vm, knowledge } = this;
    const end = lastRunEnd(vm, knowledge);
    const hasEnded =
      wouldStopChangeState(vm, knowledge) && end?.epoch === this.#epoch && end.ending !== 'fenced';
    return (
      hasEnded &&
      trustsPeers(knowledge) &&
      this.#ownerHost !== knowledge.self &&
      !knowledge.isLinkUpTo(this.#ownerHost)
    );
  }

  #sendStopRequest(): VmEffects<VmPlace> {
    const { vm } = this;
    const { force = false, alreadyOff, ifHeld } = this.#options;
    const conditions = { epoch: this.#epoch, ...(ifHeld && { ifHeld }) };
    const request: VmRequest = alreadyOff
      ? { type: 'alreadyOff', vm, ...conditions }
      : { type: 'stop', vm, force, ...conditions };
    const host = this.#hasVmEndedOnAbsentOwner ? this.knowledge.self : this.#ownerHost;
    return this.enter('stopping', { type: 'ask', host, request });
  }

  /**
   * Whether this host has seen the stop in the replicated log: the VM has no owner, or has already
   * been started again.
   */
  #isStopInLocalLog(): boolean {
    if (this.#hasVmEndedOnAbsentOwner && isStopping(this.vm, this.knowledge)) return true;
    const entry = this.knowledge.log().get(this.vm);
    return entry === null || (entry.by.type === 'registered' && entry.epoch > this.#epoch);
  }
}

/** A host without a `prepare` handler does not look for one that prepares for the VM. */
function notRunningError(vm: string): DwcpError {
  const what = `no host runs a VM "${vm}": it is off, or its start has not finished`;
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', what, {
    hint: 'A start that is under way goes on. Stop the VM once it runs. See all VMs with: dwcp vm list --all',
  });
}

function notPoweredOffError(vm: string): DwcpError {
  const what = `"${vm}" was asked to power off, and has not done so within ${LOCAL_LOG_APPLY_TIMEOUT_MS / 1000} s`;
  const hint = `It is not restarted once it ends. Give the guest more time, or end its process: ${shell`dwcp vm stop ${vm} --force`}`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, { hint });
}
