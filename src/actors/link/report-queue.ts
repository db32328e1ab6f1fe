/** Queues a link's reports to the node actor in order, and retries while its mailbox is full. */

import type { ActorRef } from '../host/system.ts';
import type { LinkContext } from './messages.ts';
import type { LinkReport } from './reports.ts';

const FLUSH_US = 10_000;

export class LinkReports {
  readonly #node: ActorRef<LinkReport>;
  readonly #waiting: LinkReport[] = [];

  constructor(node: ActorRef<LinkReport>) {
    this.#node = node;
  }

  /** The number of undelivered reports. The caller must bound it. */
  get waiting(): number {
    return this.#waiting.length;
  }

  tell(report: LinkReport, context: LinkContext): void {
    this.#waiting.push(report);
    this.flush(context);
  }

  flush(context: LinkContext): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      if (this.#node.tell(next) === 'full') {
        context.setTimer('flush', context.nowUs() + FLUSH_US, { type: 'flush' });
        return;
      }
      this.#waiting.shift();
    }
  }
}
