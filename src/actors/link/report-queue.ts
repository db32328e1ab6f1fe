/** Queues a link's reports to the node actor in order, and retries while its mailbox is full. */

import type { DwcpError } from '../../util/errors.ts';
import type { ActorRef } from '../host/system.ts';
import type { LinkContext } from './messages.ts';
import type { LinkReport } from './reports.ts';

const FLUSH_RETRY_US = 10_000;

export class LinkReportQueue {
  readonly #nodeActor: ActorRef<LinkReport>;
  readonly #queuedReports: LinkReport[] = [];
  readonly #peer: string;
  #lastFailureCode: string | null = null;
  #lastFailureMessage: string | null = null;
  #reportedStreamProblem: string | null = null;

  constructor(node: ActorRef<LinkReport>, peer: string) {
    this.#nodeActor = node;
    this.#peer = peer;
  }

  /** The number of undelivered reports. The caller must bound it. */
  get waiting(): number {
    return this.#queuedReports.length;
  }

  tell(report: LinkReport, context: LinkContext): void {
    this.#queuedReports.push(report);
    this.flush(context);
  }

  /**
   * Reports why the connection to the peer has no data streams, or null once it has them. A
   * repeated report is dropped.
   */
  reportStreamProblem(error: DwcpError | null, context: LinkContext): void {
    if ((error?.message ?? null) === this.#reportedStreamProblem) return;
    this.#reportedStreamProblem = error?.message ?? null;
    this.tell({ type: 'linkTrouble', peer: this.#peer, error }, context);
  }

  /**
   * Reports that the connection to the peer ended or could not be made. A repeated failure to
   * connect only updates the reason.
   */
  reportLinkDown(error: DwcpError, wasUp: boolean, context: LinkContext): void {
    this.#reportedStreamProblem = null;
    if (!wasUp && this.#lastFailureCode === error.code) return this.reportStillDown(error, context);
    this.#lastFailureMessage = error.message;
    const isIdentityError = error.code === 'ERR_DWCP_IDENTITY';
    // If a working link was closed because the peer's certificate became invalid, do not suppress
    // the next identity error. That error shows whether the peer has got a new certificate.
    this.#lastFailureCode = wasUp && isIdentityError ? null : error.code;
    const isRefusal = !wasUp && isIdentityError;
    this.tell({ type: 'linkDown', peer: this.#peer, error, isRefusal }, context);
  }

  reportStillDown(error: DwcpError, context: LinkContext): void {
    if (error.message === this.#lastFailureMessage) return;
    this.#lastFailureMessage = error.message;
    this.tell({ type: 'linkStillDown', peer: this.#peer, error }, context);
  }

  /** Called when the link comes up, so that an earlier problem is reported again if it returns. */
  forgetProblems(): void {
    this.#lastFailureCode = null;
    this.#reportedStreamProblem = null;
  }

  flush(context: LinkContext): void {
    for (let next = this.#queuedReports[0]; next !== undefined; next = this.#queuedReports[0]) {
      if (this.#nodeActor.tell(next) === 'full') {
        context.setTimer('flush', context.nowUs() + FLUSH_RETRY_US, { type: 'flush' });
        return;
      }
      this.#queuedReports.shift();
    }
  }
}
