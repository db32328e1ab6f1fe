/**
 * Compares the estimated durations of migrations with the real ones. Plans estimate before a
 * migration, and the web UI during it.
 */
import { MigrationSummarizer } from '../../../src/agent/web-ui/migration-summarizer.ts';
import type { MigrationProgress, MigrationReceipt } from '../../../src/api.ts';
import type { Interval, PlannedMove } from '../../../src/ports/placement.ts';
import type { BenchResult } from '../../document.ts';
import { sideResult } from '../../harness.ts';
import { atLeast, atMost, median } from '../../statistics.ts';

interface Miss {
  readonly vm: string;
  readonly isFirst: boolean;
  readonly percent: number;
}

/** With fewer estimated ranges, a percentage would be meaningless. */
const RANGES_MIN = 10;
/** Placeholders for the fields of a migration's status that its progress reports lack. */
const UNDER_WAY = {
  guest: '',
  from: '',
  to: '',
  side: 'source',
  receipt: null,
  error: null,
} as const;

export class Estimates {
  readonly #misses: Miss[] = [];
  /**
   * For each watched migration, whether it ended within the first time range that the web UI
   * showed. Null if it showed none.
   */
  readonly #hits: (boolean | null)[] = [];

  /** A migration without an estimate counts as a 100 % error. */
  compare({ vm, estimate }: PlannedMove, { totalMs }: MigrationReceipt): void {
    const estimatedMs = Math.max(0, (estimate?.endMs ?? 0) - (estimate?.startMs ?? 0));
    const isFirst = this.#misses.every((miss) => miss.vm !== vm);
    this.#misses.push({ vm, isFirst, percent: Math.abs(estimatedMs / totalMs - 1) * 100 });
  }

  /** Parses the range from the text that the web UI shows, so that its rounding is measured too. */
  async watch<T>(
    migrate: (onProgress: (progress: MigrationProgress) => void) => Promise<T>,
  ): Promise<T> {
    const storyBuilder = new MigrationSummarizer();
    let shown: Interval | undefined;
    const receipt = await migrate((progress) => {
      const status = { ...progress, ...UNDER_WAY };
      const nowMs = performance.now();
      const [, low, high] =
        /^Ends in (\d+) to (\d+) s/.exec(storyBuilder.tell(status, nowMs).sentence) ?? [];
      if (high) shown ??= { low: nowMs + 1000 * Number(low), high: nowMs + 1000 * Number(high) };
    });
    const endMs = performance.now();
    this.#hits.push(shown ? shown.low <= endMs && endMs <= shown.high : null);
    return receipt;
  }

  /** The name of each VM begins with its write pattern. */
  results(patterns: readonly string[]): readonly BenchResult[] {
    return [
      ...this.#errors('moves', () => true),
      ...patterns.flatMap((pattern) =>
        this.#errors(`moves of ${pattern} guests`, ({ vm }) => vm.startsWith(pattern)),
      ),
      ...this.#errors('first moves of a guest', ({ isFirst }) => isFirst),
      ...this.#ranges(),
    ];
  }

  #ranges(): readonly BenchResult[] {
    const shown = this.#hits.filter((hit) => hit !== null);
    if (shown.length < RANGES_MIN) return [];
    const percent = (100 * shown.filter(Boolean).length) / shown.length;
    const title = `true end within the page's first range, shown for ${shown.length} of ${this.#hits.length} moves`;
    return [
      { ...sideResult(title, '%', true, [percent]), targets: [atLeast('within, %', 75, percent)] },
    ];
  }

  #errors(which: string, isMeant: (miss: Miss) => boolean): readonly BenchResult[] {
    const samples = this.#misses.filter(isMeant).map(({ percent }) => percent);
    if (samples.length === 0) return [];
    const result = sideResult(
      `error of the estimated duration, ${samples.length} ${which}`,
      '%',
      false,
      samples,
    );
    return [{ ...result, targets: [atMost('median error, %', 15, median(samples))] }];
  }
}
