/**
 * Keeps a VM registered until it has left this host's guard. An unregistered VM may start on any
 * host, so the guard would have to reset this one to discard the writes that it holds back.
 */

import type { Clock } from '../../ports/clock.ts';
import type { CommandBatch, Ownership } from '../../ports/group/ownership.ts';
import type { OwnershipAnswer } from '../../ports/ownership/types.ts';
import { type Completion, DwcpError, failed } from '../../util/errors.ts';

type MayBeGuarded = (vm: string, epoch: number) => boolean;

interface WaitingProposal {
  readonly commands: CommandBatch;
  readonly send: () => void;
}

export class UnregisterGate {
  readonly #ownership: Ownership;
  readonly #clock: Clock;
  /** In the order of their calls. Each caller waits for its answer, which bounds them. */
  readonly #waiting = new Set<WaitingProposal>();
  #mayBeGuarded: MayBeGuarded;

  /** With a guard, any VM may be in it until the first `update`. */
  constructor(ownership: Ownership, clock: Clock, hasGuard: boolean) {
    this.#ownership = ownership;
    this.#clock = clock;
    this.#mayBeGuarded = () => hasGuard;
  }

  /** Sends the proposals whose VMs have left the guard. */
  update(mayBeGuarded: MayBeGuarded): void {
    this.#mayBeGuarded = mayBeGuarded;
    for (const proposal of this.#waiting) {
      if (this.#guardedVmOf(proposal.commands) !== null) continue;
      this.#waiting.delete(proposal);
      proposal.send();
    }
  }

  /** As `Ownership.propose`. If the wait for the guard times out, nothing has been proposed. */
  propose(
    commands: CommandBatch,
    timeoutMs: number | null,
    done: Completion<OwnershipAnswer>,
    guardTimeoutMs: number | null = timeoutMs,
  ): void {
    const vm = this.#guardedVmOf(commands);
    if (vm === null) return this.#ownership.propose(commands, timeoutMs, done);
    const giveUp = (): void => {
      this.#waiting.delete(proposal);
      done(failed(stillGuardedError(vm)));
    };
    const timer =
      guardTimeoutMs === null
        ? null
        : this.#clock.setTimer(this.#clock.nowUs() + guardTimeoutMs * 1000, giveUp);
    const send = (): void => {
      timer?.cancel();
      this.#ownership.propose(commands, timeoutMs, done);
    };
    const proposal = { commands, send };
    this.#waiting.add(proposal);
  }

  #guardedVmOf(commands: CommandBatch): string | null {
    const unregister = commands.find((command) => command.type === 'unregister');
    // No VM has epoch 0, so that command only asks who the owner is.
    if (unregister === undefined || unregister.epoch === 0) return null;
    return this.#mayBeGuarded(unregister.vm, unregister.epoch) ? unregister.vm : null;
  }
}

function stillGuardedError(vm: string): DwcpError {
  const what = `the last run of "${vm}" has ended, but its host has not yet confirmed that its writes are flushed`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'That needs a quorum, its storage and its guard. See "dwcp status" and "journalctl -u dwcp-guard".',
  });
}
