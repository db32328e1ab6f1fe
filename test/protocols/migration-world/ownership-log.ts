/**
 * The replicated log as two hosts see it. Each has its own state machine, applies the same commands
 * in the same order at its own pace, and replays from the start after a restart. The world
 * schedules every step.
 */

import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../../src/ports/ownership/types.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import type { HostName } from './guest-model.ts';

export type Answered = (outcome: Outcome<OwnershipAnswer>) => void;

interface Entry {
  readonly command: OwnershipCommand;
  readonly proposal: Proposal | null;
}

interface Proposal {
  readonly command: OwnershipCommand;
  readonly hasNoTimeout: boolean;
  readonly host: HostName;
  answered: Answered | null;
}

interface Replica {
  machine: OwnershipMachine;
  applied: number;
}

/** Adds a pending event for the world to schedule. */
export type Later = (lane: string, what: string, run: () => void) => void;

export class OwnershipLog {
  readonly entries: Entry[] = [];
  readonly #later: Later;
  readonly #onChange: (host: HostName, vm: VmOwnership | null) => void;
  readonly #replicas: Record<HostName, Replica>;
  #proposals: Proposal[] = [];
  #count = 0;

  constructor(later: Later, onChange: (host: HostName, vm: VmOwnership | null) => void) {
    this.#later = later;
    this.#onChange = onChange;
    this.#replicas = {
      source: this.#newReplica('source'),
      destination: this.#newReplica('destination'),
    };
  }

  get(host: HostName): VmOwnership | null {
    return this.#replicas[host].machine.get('vm');
  }

  /** The state once the whole log is applied. */
  get settled(): VmOwnership | null {
    const machine = new OwnershipMachine();
    for (const { command } of this.entries) machine.apply(command);
    return machine.get('vm');
  }

  propose(
    host: HostName,
    command: OwnershipCommand,
    timeoutMs: number | null,
    answered: Answered,
  ): void {
    const proposal = { command, hasNoTimeout: timeoutMs === null, host, answered };
    this.#proposals.push(proposal);
    this.#count += 1;
    // Each proposal has its own lane, so that proposals can overtake each other.
    this.#later(`log ${host} ${this.#count}`, `${host} logs ${command.type}`, () => {
      this.#proposals = this.#proposals.filter((other) => other !== proposal);
      this.append(command, proposal);
    });
  }

  /** This log has an early data format, which takes no notes. */
  append({ event: _, ...command }: OwnershipCommand, proposal: Proposal | null = null): void {
    this.entries.push({ command, proposal });
    for (const host of ['source', 'destination'] as const) this.#applyLater(host);
  }

  /**
   * Fails the waiting proposals with a timeout, as if there were no quorum. They may still be
   * applied later.
   */
  primaryTimedOut(): void {
    for (const proposal of this.#proposals) {
      if (proposal.hasNoTimeout) continue;
      const { answered } = proposal;
      proposal.answered = null;
      answered?.(failed(new DwcpError('ERR_DWCP_NO_QUORUM', 'no majority')));
    }
  }

  /** The restarted agent replays the whole log. Answers to its earlier proposals are dropped. */
  restart(host: HostName): void {
    for (const { proposal } of this.entries) {
      if (proposal?.host === host) proposal.answered = null;
    }
    for (const proposal of this.#proposals) if (proposal.host === host) proposal.answered = null;
    this.#replicas[host] = this.#newReplica(host);
    for (const _ of this.entries) this.#applyLater(host);
  }

  #applyLater(host: HostName): void {
    const replica = this.#replicas[host];
    this.#later(`apply ${host}`, `${host} applies`, () => {
      const entry = this.entries[replica.applied];
      if (entry === undefined || this.#replicas[host] !== replica) return;
      replica.applied += 1;
      const answer = replica.machine.apply(entry.command);
      const { proposal } = entry;
      const answered = proposal?.host === host ? proposal.answered : null;
      if (answered === null || answered === undefined) return;
      if (proposal !== null) proposal.answered = null;
      this.#later(`answer ${host}`, `${host} hears of ${entry.command.type}`, () =>
        answered(succeeded(answer)),
      );
    });
  }

  #newReplica(host: HostName): Replica {
    const machine = new OwnershipMachine({
      // Notifications use a separate lane, so an answer may overtake an older notification.
      onChange: (_vm, now) =>
        this.#later(`news ${host}`, `${host} hears ${describe(now)}`, () =>
          this.#onChange(host, now),
        ),
    });
    return { machine, applied: 0 };
  }
}

function describe(vm: VmOwnership | null): string {
  if (vm === null) return 'that it is gone';
  const { owner, epoch, migration } = vm;
  return `${owner} owns it under ${epoch}${migration === null ? '' : ', prepared'}`;
}
