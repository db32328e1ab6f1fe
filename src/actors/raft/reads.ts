/**
 * Tracks read requests until the Raft state machine answers them. A refused read is retried until
 * its deadline.
 */
import type { Input, ReadGuarantee } from '../../protocols/raft/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import type { AppliedReadIndex } from '../consensus/messages.ts';

interface WaitingRead {
  readonly guarantee: ReadGuarantee;
  readonly deadlineUs: number | null;
  readonly done: Completion<AppliedReadIndex>;
}

type ReadInput = Extract<Input, { readonly type: 'read' }>;

export class ReplicaReads {
  readonly #waitingReadsMax: number;
  /** The pending reads, by the request id under which they were passed to Raft. */
  readonly #pendingReads = new Map<number, WaitingRead>();
  #rejectedReads: WaitingRead[] = [];
  #lastRequestId = 0;

  constructor(waitingReadsMax: number) {
    this.#waitingReadsMax = waitingReadsMax;
  }

  get count(): number {
    return this.#pendingReads.size + this.#rejectedReads.length;
  }

  /**
   * Returns the input to pass to Raft. If too many reads are waiting, fails `done` and returns
   * null.
   */
  add(
    guarantee: ReadGuarantee,
    deadlineUs: number | null,
    done: Completion<AppliedReadIndex>,
  ): ReadInput | null {
    if (this.count < this.#waitingReadsMax) return this.#submit({ guarantee, deadlineUs, done });
    done(
      failed(
        new DwcpError(
          'ERR_DWCP_LIMIT',
          `the request to read the cluster state was refused: too many reads (${this.count}) are waiting for the cluster to answer`,
          { hint: 'Try again when some of them have completed.' },
        ),
      ),
    );
    return null;
  }

  #submit(read: WaitingRead): ReadInput {
    this.#lastRequestId += 1;
    this.#pendingReads.set(this.#lastRequestId, read);
    return { type: 'read', requestId: this.#lastRequestId, guarantee: read.guarantee };
  }

  ready(requestId: number, point: AppliedReadIndex): void {
    const read = this.#pendingReads.get(requestId);
    // The read has timed out in the meantime.
    if (read === undefined) return;
    this.#pendingReads.delete(requestId);
    read.done(succeeded(point));
  }

  onRejected(requestId: number): void {
    const read = this.#pendingReads.get(requestId);
    if (read === undefined) return;
    this.#pendingReads.delete(requestId);
    this.#rejectedReads.push(read);
  }

  /** Returns the inputs that retry the rejected reads. */
  retryRejected(): readonly ReadInput[] {
    return this.#rejectedReads.splice(0).map((read) => this.#submit(read));
  }

  expire(nowUs: number, error: () => DwcpError): void {
    for (const [requestId, read] of this.#pendingReads) {
      if (!hasExpired(read, nowUs)) continue;
      this.#pendingReads.delete(requestId);
      read.done(failed(error()));
    }
    const expiredReads = this.#rejectedReads.filter((read) => hasExpired(read, nowUs));
    if (expiredReads.length === 0) return;
    this.#rejectedReads = this.#rejectedReads.filter((read) => !hasExpired(read, nowUs));
    for (const { done } of expiredReads) done(failed(error()));
  }

  close(error: DwcpError): void {
    const all = [...this.#pendingReads.values(), ...this.#rejectedReads.splice(0)];
    this.#pendingReads.clear();
    for (const { done } of all) done(failed(error));
  }
}

function hasExpired({ deadlineUs }: WaitingRead, nowUs: number): boolean {
  return deadlineUs !== null && deadlineUs <= nowUs;
}
