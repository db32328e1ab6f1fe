/** The guest's own account of its writes to the disk. Its clock stands still with the guest, so no gap holds the downtime. */
import { TickWatch } from '../../src/cli/demo/tick-watch.ts';

/** About a tenth of a second of the guest's work. */
export interface WriteSpan {
  readonly writes: number;
  readonly tookMs: number;
  /** From the end of a write to the end of the next, with the guest's own pause, reads and flushes. */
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
