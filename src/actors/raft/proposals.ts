/**
 * Tracks this host's proposals and gives them exactly-once semantics. They run in a client session
 * that lasts until the replica restarts. However often a command is resent, through however many
 * leaders, it runs once. Its result is taken from the log when this host applies it.
 *
 *   waiting -> in flight (has a sequence number; sent and resent) -> answered | timed out
 *
 * If the cluster evicts the session, no command is lost. One that has not run yet never will under
 * its old sequence number, so it is resent in a new session. The outcome is unknown only if this
 * host installed a snapshot while the command was in flight.
 */
import {
  encodeRunCommandAt,
  encodeSessionCommand,
  NONCE_BYTES,
  peekSequence,
  SESSION_OVERHEAD_BYTES,
} from '../../protocols/consensus/sessions/command.ts';
import type { SessionLimits } from '../../protocols/consensus/sessions/table.ts';
import type { ProposalOutcome } from '../../protocols/raft/session-machine.ts';
import type { Command } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { commandTooLargeError } from '../consensus/messages.ts';
import type { ProposalLimits } from './options.ts';
import type { ForwardRejectionCode } from './wire.ts';

/**
 * Limits on client sessions. They affect the replicated state, so all replicas must use the same.
 */
export const SESSION_LIMITS: SessionLimits = { sessions: 256, answersPerSession: 4096 };

/** The request id that opens the session. Commands use 1, 2, 3, ... */
const OPEN_SESSION_REQUEST_ID = 0;

interface Proposal {
  readonly command: Uint8Array;
  readonly deadlineUs: number | null;
  readonly done: Completion<Uint8Array>;
  /** The encoded log entry. It is set when the proposal gets its sequence number. */
  data: Uint8Array;
  sentUs: number | null;
  /** A snapshot was installed while the command was in flight, so it may have run unobserved. */
  isOvertakenBySnapshot: boolean;
  isOver: boolean;
}

const EMPTY_BYTES = new Uint8Array();
const QUEUE_COMPACTION_THRESHOLD = 1024;

export class ReplicaProposals {
  readonly #limits: ProposalLimits;
  readonly #commandBytesMax: number;
  readonly #makeNonce: () => Uint8Array;
  #sessionId: number | null = null;
  #openSessionRequest: { readonly data: Uint8Array; sentUs: number | null } | null = null;
  #lastSequence = 0;
  #waitingProposals: Proposal[] = [];
  #waitingHeadIndex = 0;
  /** The proposals in flight, in ascending order of sequence number. */
  readonly #inflightBySequence = new Map<number, Proposal>();
  #inflightBytes = 0;
  /** A lower bound on the sequence numbers of the proposals in flight. */
  #oldestSequenceCursor = 1;
  #hasUnsentProposals = false;
  #pendingCount = 0;
  #bytes = 0;

  constructor(limits: ProposalLimits, messageBytesMax: number, nonce: () => Uint8Array) {
    this.#limits = limits;
    // Each command is one log entry. Leave room for the bytes that Raft adds to each entry.
    this.#commandBytesMax = messageBytesMax - SESSION_OVERHEAD_BYTES - 64;
    this.#makeNonce = nonce;
  }

  get count(): number {
    return this.#pendingCount;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /** Whether any proposal is ready to be sent, provided that a leader is known. */
  get isReady(): boolean {
    if (this.#pendingCount === 0) return false;
    if (this.#sessionId === null)
      return this.#openSessionRequest === null || this.#openSessionRequest.sentUs === null;
    if (this.#hasUnsentProposals) return true;
    return this.#waitingHeadIndex < this.#waitingProposals.length && this.#hasCapacity();
  }

  add(command: Uint8Array, deadlineUs: number | null, done: Completion<Uint8Array>): void {
    const { waiting, waitingBytes } = this.#limits;
    if (command.length > this.#commandBytesMax) {
      return done(failed(commandTooLargeError(command.length, this.#commandBytesMax)));
    }
    if (this.#pendingCount >= waiting || this.#bytes + command.length > waitingBytes) {
      const message = `the request was refused: too many earlier requests (${this.#pendingCount}, with ${this.#bytes} bytes) are waiting for the cluster to confirm them`;
      return done(
        failed(new DwcpError('ERR_DWCP_LIMIT', message, { hint: TOO_MANY_REQUESTS_HINT })),
      );
    }
    this.#pendingCount += 1;
    this.#bytes += command.length;
    this.#waitingProposals.push({
      command,
      deadlineUs,
      done,
      data: EMPTY_BYTES,
      sentUs: null,
      isOvertakenBySnapshot: false,
      isOver: false,
    });
  }

  /** The commands to propose now, oldest first. The caller sends them to the presumed leader. */
  take(nowUs: number): readonly Command[] {
    const commands: Command[] = [];
    if (this.#pendingCount === 0) return commands;
    if (this.#sessionId === null) {
      this.#openSessionRequest ??= {
        data: encodeSessionCommand({ kind: 'open', nonce: this.#makeNonce() }),
        sentUs: null,
      };
      if (this.#openSessionRequest.sentUs !== null) return commands;
      this.#openSessionRequest.sentUs = nowUs;
      return [{ requestId: OPEN_SESSION_REQUEST_ID, data: this.#openSessionRequest.data }];
    }
    if (this.#hasUnsentProposals) this.#takeUnsentProposals(commands, nowUs);
    this.#takeWaitingProposals(this.#sessionId, commands, nowUs);
    return commands;
  }

  #takeUnsentProposals(commands: Command[], nowUs: number): void {
    this.#hasUnsentProposals = false;
    for (const [requestId, proposal] of this.#inflightBySequence) {
      if (proposal.sentUs !== null) continue;
      proposal.sentUs = nowUs;
      commands.push({ requestId, data: proposal.data });
    }
  }

  #takeWaitingProposals(session: number, commands: Command[], nowUs: number): void {
    const taken: Proposal[] = [];
    let bytes = 0;
    while (this.#waitingHeadIndex < this.#waitingProposals.length && this.#hasCapacity()) {
      const proposal = this.#waitingProposals[this.#waitingHeadIndex];
      this.#waitingHeadIndex += 1;
      if (proposal === undefined || proposal.isOver) continue;
      this.#lastSequence += 1;
      this.#inflightBySequence.set(this.#lastSequence, proposal);
      const dataBytes = SESSION_OVERHEAD_BYTES + proposal.command.length;
      this.#inflightBytes += dataBytes;
      bytes += dataBytes;
      taken.push(proposal);
    }
    this.#encode(session, taken, bytes, nowUs, commands);
    // Discard the consumed front of the queue when it is all consumed or has grown long. Under
    // steady load the queue never empties, so waiting for that would leak memory.
    const isQueueDrained = this.#waitingHeadIndex === this.#waitingProposals.length;
    if (!isQueueDrained && this.#waitingHeadIndex < QUEUE_COMPACTION_THRESHOLD) return;
    this.#waitingProposals = this.#waitingProposals.slice(this.#waitingHeadIndex);
    this.#waitingHeadIndex = 0;
  }

  /**
   * Encodes the commands into one shared buffer to save allocations. Sharing wastes little memory,
   * because they enter and leave the log at about the same time.
   */
  #encode(
    session: number,
    taken: readonly Proposal[],
    bytes: number,
    nowUs: number,
    commands: Command[],
  ): void {
    if (taken.length === 0) return;
    const buffer = new Uint8Array(bytes);
    const answeredThrough = this.#oldestSequence() - 1;
    let sequence = this.#lastSequence - taken.length;
    let at = 0;
    for (const proposal of taken) {
      sequence += 1;
      const { command } = proposal;
      encodeRunCommandAt(buffer, at, { kind: 'run', session, sequence, answeredThrough, command });
      const end = at + SESSION_OVERHEAD_BYTES + command.length;
      proposal.data = buffer.subarray(at, end);
      proposal.sentUs = nowUs;
      commands.push({ requestId: sequence, data: proposal.data });
      at = end;
    }
  }

  /**
   * Whether another proposal may be sent. Both the bytes in flight and the span of unanswered
   * sequence numbers are limited, the latter to what the session's result cache can hold.
   */
  #hasCapacity(): boolean {
    const unansweredSpan = this.#lastSequence + 1 - this.#oldestSequence();
    if (unansweredSpan >= SESSION_LIMITS.answersPerSession) return false;
    return this.#inflightBytes === 0 || this.#inflightBytes < this.#limits.inflightBytes;
  }

  /**
   * The lowest sequence number still in flight. It advances a cursor instead of reading the Map's
   * first key, which would scan over all deleted entries.
   */
  #oldestSequence(): number {
    while (
      this.#oldestSequenceCursor <= this.#lastSequence &&
      !this.#inflightBySequence.has(this.#oldestSequenceCursor)
    )
      this.#oldestSequenceCursor += 1;
    return this.#oldestSequenceCursor;
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  /**
   * Returns the id of our pending request that a log entry's bytes belong to. Returns null if the
   * entry is another host's, or if we no longer wait for it.
   */
  pendingRequestIdOf(data: Uint8Array): number | null {
    if (this.#sessionId === null) {
      return this.#openSessionRequest !== null && areBytesEqual(data, this.#openSessionRequest.data)
        ? OPEN_SESSION_REQUEST_ID
        : null;
    }
    const sequence = peekSequence(this.#sessionId, data);
    return sequence !== null && this.#inflightBySequence.has(sequence) ? sequence : null;
  }

  onOutcome(requestId: number, outcome: ProposalOutcome): void {
    if (requestId === OPEN_SESSION_REQUEST_ID) {
      if (outcome.kind !== 'opened' || this.#sessionId !== null) return;
      this.#sessionId = outcome.session;
      this.#openSessionRequest = null;
      return;
    }
    const proposal = this.#inflightBySequence.get(requestId);
    // The command is in the log more than once and was answered already.
    if (proposal === undefined) return;
    if (outcome.kind === 'ran') {
      this.#end(requestId, proposal);
      return proposal.done(succeeded(outcome.answer));
    }
    assert(outcome.kind === 'unknownSession', `command ${requestId} is run, not ${outcome.kind}`);
    this.#onSessionLost();
  }

  #onSessionLost(): void {
    this.#sessionId = null;
    this.#openSessionRequest = null;
    const proposalsToRetry: Proposal[] = [];
    for (const [sequence, proposal] of this.#inflightBySequence) {
      if (!proposal.isOvertakenBySnapshot) {
        proposalsToRetry.push(proposal);
        continue;
      }
      this.#end(sequence, proposal);
      const message =
        'it is unknown whether the request took effect: this host fell behind the cluster and lost track of the request while resynchronizing';
      const hint = 'Check whether the command took effect before you repeat it.';
      proposal.done(failed(new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', message, { hint })));
    }
    this.#inflightBySequence.clear();
    this.#inflightBytes = 0;
    this.#hasUnsentProposals = false;
    this.#lastSequence = 0;
    this.#oldestSequenceCursor = 1;
    this.#waitingProposals = [
      ...proposalsToRetry,
      ...this.#waitingProposals.slice(this.#waitingHeadIndex),
    ];
    this.#waitingHeadIndex = 0;
  }

  /** The leader did not append the command. It is marked for resending, unless it is too large. */
  onRejected(requestId: number, code: ForwardRejectionCode): void {
    if (requestId === OPEN_SESSION_REQUEST_ID) {
      if (this.#openSessionRequest !== null) this.#openSessionRequest.sentUs = null;
      return;
    }
    const proposal = this.#inflightBySequence.get(requestId);
    if (proposal === undefined) return;
    if (code === 'tooLarge') {
      this.#end(requestId, proposal);
      return proposal.done(
        failed(commandTooLargeError(proposal.command.length, this.#commandBytesMax)),
      );
    }
    proposal.sentUs = null;
    this.#hasUnsentProposals = true;
  }

  /**
   * Marks all unanswered commands for resending. A leader change or broken link may have lost them.
   */
  markAllForResend(): void {
    this.markForResendIfSentBy(Number.POSITIVE_INFINITY);
  }

  /** Unanswered commands that were sent at or before `sentUs` are to be sent again. */
  markForResendIfSentBy(sentUs: number): void {
    const opening = this.#openSessionRequest;
    if (opening?.sentUs != null && opening.sentUs <= sentUs) opening.sentUs = null;
    for (const proposal of this.#inflightBySequence.values()) {
      if (proposal.sentUs === null || proposal.sentUs > sentUs) continue;
      proposal.sentUs = null;
      this.#hasUnsentProposals = true;
    }
  }

  /**
   * Call after installing a snapshot. Our commands in flight may have run in the entries that it
   * skipped, so they are marked as possibly executed, and resent.
   */
  onSnapshotInstalled(): void {
    for (const proposal of this.#inflightBySequence.values()) proposal.isOvertakenBySnapshot = true;
    this.markAllForResend();
  }

  expire(nowUs: number, error: () => DwcpError): void {
    for (let at = this.#waitingHeadIndex; at < this.#waitingProposals.length; at += 1) {
      const proposal = this.#waitingProposals[at];
      if (proposal !== undefined && hasExpired(proposal, nowUs)) {
        this.#markFinished(proposal);
        proposal.done(failed(error()));
      }
    }
    for (const [sequence, proposal] of this.#inflightBySequence) {
      if (!hasExpired(proposal, nowUs)) continue;
      this.#end(sequence, proposal);
      proposal.done(failed(error()));
    }
  }

  /** Fails all pending proposals with `error`. */
  close(error: DwcpError): void {
    const all = [
      ...this.#inflightBySequence.values(),
      ...this.#waitingProposals.slice(this.#waitingHeadIndex),
    ];
    this.#inflightBySequence.clear();
    this.#inflightBytes = 0;
    this.#waitingProposals = [];
    this.#waitingHeadIndex = 0;
    for (const proposal of all) {
      if (proposal.isOver) continue;
      this.#markFinished(proposal);
      proposal.done(failed(error));
    }
  }

  #end(sequence: number, proposal: Proposal): void {
    this.#inflightBySequence.delete(sequence);
    this.#inflightBytes -= proposal.data.length;
    this.#markFinished(proposal);
  }

  #markFinished(proposal: Proposal): void {
    proposal.isOver = true;
    this.#pendingCount -= 1;
    this.#bytes -= proposal.command.length;
  }
}

const TOO_MANY_REQUESTS_HINT =
  'Check with "dwcp status" that the cluster has a quorum, then try again.';

function hasExpired({ isOver, deadlineUs }: Proposal, nowUs: number): boolean {
  return !isOver && deadlineUs !== null && deadlineUs <= nowUs;
}

/** Converts a timeout to a deadline. Null means no deadline. */
export function deadlineUs(timeoutMs: number | null, nowUs: number): number | null {
  return timeoutMs === null ? null : nowUs + Math.ceil(timeoutMs * 1000);
}

export function makeNonce(bytes: (count: number) => Uint8Array): Uint8Array {
  return bytes(NONCE_BYTES);
}
