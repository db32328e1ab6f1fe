/**
 * Collects the commands that are passed to the Raft state machine in one call, both from this host
 * and forwarded by others. Raft accepts or rejects them in order, so each rejection can be routed
 * back to the host that sent the command.
 */
import type { dwcp } from '#wire';
import type { Command, RejectionCode } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { encodeProposals, isForwardRejectionCode, type RejectedProposal } from './wire.ts';

/** A batch of this size is proposed at once, without waiting for more commands. */
const FULL_BATCH_BYTES = 4 << 20;

export class ProposalBatch {
  #commands: Command[] = [];
  #originReplicaIds: number[] = [];
  #bytes = 0;
  #answeredCount = 0;
  #rejectedByOrigin = new Map<number, RejectedProposal[]>();

  get count(): number {
    return this.#commands.length;
  }

  get isFull(): boolean {
    return this.#bytes >= FULL_BATCH_BYTES;
  }

  isAllFrom(origin: number): boolean {
    return this.#originReplicaIds.every((each) => each === origin);
  }

  add(origin: number, command: Command): void {
    this.#commands.push(command);
    this.#originReplicaIds.push(origin);
    this.#bytes += command.data.length;
  }

  /** The commands to propose to the Raft state machine in its next call. */
  get commands(): readonly Command[] {
    return this.#commands;
  }

  accepted(requestId: number): void {
    this.#takeNextOrigin(requestId);
  }

  recordRejection(requestId: number, code: RejectionCode): void {
    const origin = this.#takeNextOrigin(requestId);
    assert(isForwardRejectionCode(code), `${code} is a valid rejection of a proposal`);
    const rejected = { requestId, code };
    const list = this.#rejectedByOrigin.get(origin);
    if (list === undefined) this.#rejectedByOrigin.set(origin, [rejected]);
    else list.push(rejected);
  }

  #takeNextOrigin(requestId: number): number {
    const at = this.#answeredCount;
    const origin = this.#originReplicaIds[at];
    assert(
      origin !== undefined && this.#commands[at]?.requestId === requestId,
      `the core answers command ${requestId} in order`,
    );
    this.#answeredCount += 1;
    return origin;
  }

  /**
   * Empties the batch once Raft has accepted or rejected each command. Returns the rejected ones,
   * grouped by the replica that sent them.
   */
  end(): ReadonlyMap<number, readonly RejectedProposal[]> {
    assert(this.#answeredCount === this.#commands.length, 'the core answers every command');
    this.#commands = [];
    this.#originReplicaIds = [];
    this.#bytes = 0;
    this.#answeredCount = 0;
    const rejected = this.#rejectedByOrigin;
    if (rejected.size > 0) this.#rejectedByOrigin = new Map();
    return rejected;
  }
}

/** Packs commands for a remote leader into messages of at most about `messageBytesMax`. */
export function packForwardedCommands(
  group: string,
  commands: readonly Command[],
  messageBytesMax: number,
  isRelayed = false,
): readonly dwcp.IEnvelope[] {
  const envelopes: dwcp.IEnvelope[] = [];
  let start = 0;
  let bytes = 0;
  for (const [at, { data }] of commands.entries()) {
    if (at > start && bytes + data.length > messageBytesMax) {
      envelopes.push(encodeProposals(group, commands.slice(start, at), isRelayed));
      start = at;
      bytes = 0;
    }
    bytes += data.length;
  }
  if (start < commands.length) {
    envelopes.push(encodeProposals(group, commands.slice(start), isRelayed));
  }
  return envelopes;
}
