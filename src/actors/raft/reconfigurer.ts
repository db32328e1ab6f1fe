/**
 * On the leader, changes the Raft configuration step by step until it matches the replicated list
 * of hosts and their roles (the host table).
 */
import { encodeCommand } from '../../protocols/ownership/codec.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { nextReconfiguration } from '../../protocols/raft/configuration/reconfiguration.ts';
import type { Input, Raft } from '../../protocols/raft/types.ts';
import type { ReplicaProposals } from './proposals.ts';

/**
 * The request id used for Raft configuration changes. Replies to it are ignored, because the leader
 * polls the configuration until the change has taken effect.
 */
export const RECONFIGURATION_REQUEST_ID = -1;

/** The check interval while a change is in progress. */
const RECONFIGURATION_POLL_US = 100_000;
const PROPOSAL_TIMEOUT_US = 5_000_000;
/**
 * A peer counts as down after this many election timeouts of silence. That is also the longest that
 * a follower waits before it starts an election.
 */
const ELECTION_TIMEOUTS_UNTIL_DOWN = 2;

export interface ReconfigurerOptions {
  readonly machine: OwnershipMachine;
  readonly raft: Raft;
  readonly proposals: ReplicaProposals;
  readonly electionUs: number;
}

export class Reconfigurer {
  readonly #options: ReconfigurerOptions;
  #isProposalPending = false;
  #seenHostTableVersion: number;

  constructor(options: ReconfigurerOptions) {
    this.#options = options;
    this.#seenHostTableVersion = options.machine.hosts.version;
  }

  /** Whether the replicated list of hosts and their roles has changed since the last call. */
  takeHostTableChange(): boolean {
    const { version } = this.#options.machine.hosts;
    const hasChanged = version !== this.#seenHostTableVersion;
    this.#seenHostTableVersion = version;
    return hasChanged;
  }

  /**
   * Works out the next step in making Raft's voters match the replicated list of hosts and their
   * roles. Returns an input for the Raft core, if any, and when to call again (null if nothing is
   * left to do).
   */
  planNextStep(nowUs: number): {
    readonly input: Input | null;
    readonly nextCheckUs: number | null;
  } {
    const { machine, raft, electionUs } = this.#options;
    const status = raft.status();
    if (status.role !== 'leader') return { input: null, nextCheckUs: null };
    const nextCheckUs = nowUs + RECONFIGURATION_POLL_US;
    const step = nextReconfiguration(
      machine,
      status,
      nowUs - ELECTION_TIMEOUTS_UNTIL_DOWN * electionUs,
    );
    if (step.type === 'settled') return { input: null, nextCheckUs: null };
    if (step.type === 'changeConfiguration') {
      const { mode, changes } = step;
      const requestId = RECONFIGURATION_REQUEST_ID;
      const input = { type: step.type, requestId, mode, changes, autoLeave: true } as const;
      return { input, nextCheckUs };
    }
    if (step.type === 'propose' && !this.#isProposalPending) {
      this.#isProposalPending = true;
      this.#options.proposals.add(encodeCommand(step.command), nowUs + PROPOSAL_TIMEOUT_US, () => {
        this.#isProposalPending = false;
      });
    }
    return { input: null, nextCheckUs };
  }
}
