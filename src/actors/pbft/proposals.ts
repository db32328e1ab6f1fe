/** This host's proposals that wait for an answer, with their deadlines. */

import type { Command } from '../../protocols/pbft/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { commandTooLargeError } from '../consensus/messages.ts';

interface Proposal {
  readonly command: Uint8Array;
  readonly deadlineUs: number | null;
  readonly done: Completion<Uint8Array>;
}

const WAITING_PROPOSALS_MAX = 4096;
/** An upper bound on a signed request's size, excluding its commands. */
const REQUEST_OVERHEAD_BYTES = 256;

export class PbftProposals {
  readonly #proposals = new Map<number, Proposal>();
  readonly #commandBytesMax: number;
  #lastRequestId = 0;
  #lastTakenRequestId = 0;

  constructor(batchBytes: number) {
    this.#commandBytesMax = batchBytes - REQUEST_OVERHEAD_BYTES;
  }

  get count(): number {
    return this.#proposals.size;
  }

  get hasDeadline(): boolean {
    return [...this.#proposals.values()].some(({ deadlineUs }) => deadlineUs !== null);
  }

  /**
   * Queues a proposal, or fails its completion and returns false if it is too large or too many are
   * waiting. `queued` counts the commands that PBFT still holds, including timed-out ones.
   */
  add(proposal: Proposal, queued: number): boolean {
    const error = this.#refusal(proposal.command, Math.max(queued, this.count));
    if (error !== null) {
      proposal.done(failed(error));
      return false;
    }
    this.#lastRequestId += 1;
    this.#proposals.set(this.#lastRequestId, proposal);
    return true;
  }

  /** The commands that were added since the last call and are still pending. */
  takeNewCommands(): readonly Command[] {
    const commands: Command[] = [];
    for (
      let requestId = this.#lastTakenRequestId + 1;
      requestId <= this.#lastRequestId;
      requestId += 1
    ) {
      const command = this.#proposals.get(requestId)?.command;
      if (command !== undefined) commands.push({ requestId, command });
    }
    this.#lastTakenRequestId = this.#lastRequestId;
    return commands;
  }

  onAnswer(requestId: number, answer: Uint8Array): void {
    this.#removeProposal(requestId)?.done(succeeded(answer));
  }

  expire(nowUs: number, error: () => DwcpError): void {
    for (const [id, { deadlineUs }] of this.#proposals) {
      if (deadlineUs !== null && deadlineUs <= nowUs)
        this.#removeProposal(id)?.done(failed(error()));
    }
  }

  close(error: DwcpError): void {
    for (const id of this.#proposals.keys()) this.#removeProposal(id)?.done(failed(error));
  }

  #refusal({ length }: Uint8Array, waiting: number): DwcpError | null {
    // Refuse an oversized command here. Every replica would reject it, which would block all later
    // commands from this host.
    if (length > this.#commandBytesMax) return commandTooLargeError(length, this.#commandBytesMax);
    if (waiting < WAITING_PROPOSALS_MAX) return null;
    return new DwcpError(
      'ERR_DWCP_LIMIT',
      `too many commands (${WAITING_PROPOSALS_MAX}) are waiting for the cluster`,
      {
        hint: 'Try again when some of them have completed.',
      },
    );
  }

  #removeProposal(id: number): Proposal | null {
    const proposal = this.#proposals.get(id) ?? null;
    this.#proposals.delete(id);
    return proposal;
  }
}
