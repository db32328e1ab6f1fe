/**
 * Collects the guest's own reports of its disk writes. The guest's clock stops while the VM is
 * paused, so the gaps exclude the downtime.
 */
import { TickWatch } from '../../src/lab/tick-watch.ts';

/** About a tenth of a second of the guest's work. */
export interface WriteSpan {
  readonly writes: number;
  readonly tookMs: number;
  /**
   * The longest time between the ends of two writes, including the guest's own sleeps, reads and
   * flushes.
   */
  readonly longestGapMs: number;
}

const SPAN = /^wrote (\d+) in (\d+) gap (\d+)$/;

export class WriteWatch extends TickWatch {
  readonly spans: WriteSpan[] = [];

  protected override onOtherLine(line: string): void {
    const [, writes, tookUs = 0, gapUs = 0] = SPAN.exec(line)?.map(Number) ?? [];
    if (writes === undefined) return;
    this.spans.push({ writes, tookMs: tookUs / 1000, longestGapMs: gapUs / 1000 });
  }
}
