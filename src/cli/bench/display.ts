/** Shows the progress of a report on stderr: log lines, plus a progress bar on a terminal. */

import type { SingleBar } from 'cli-progress';
import { printNote } from '../output.ts';
import { createProgressBar } from '../progress-bar.ts';

export interface BenchDisplay {
  readonly printLine: (text: string) => void;
  readonly showProgress: (what: string, share: number) => void;
  readonly stop: () => void;
}

export function createBenchDisplay(): BenchDisplay {
  const line = (text: string): void => {
    printNote(text);
  };
  if (!process.stderr.isTTY) return { printLine: line, showProgress: () => {}, stop: () => {} };
  let bar: SingleBar | null = null;
  const stop = (): void => {
    bar?.stop();
    bar = null;
  };
  return {
    printLine: (text) => {
      stop();
      line(text);
    },
    showProgress: (what, share) => {
      bar ??= startProgressBar();
      bar.update(Math.floor(100 * share), { what });
    },
    stop,
  };
}

function startProgressBar(): SingleBar {
  const format = '{bar} {percentage}% | {what}';
  const bar = createProgressBar({ format, clearOnComplete: true });
  bar.start(100, 0, { what: '' });
  return bar;
}
