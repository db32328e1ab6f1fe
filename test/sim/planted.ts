/** Bugs that tests plant, and the checker that has to find each. */
import assert from 'node:assert/strict';
import type { Violation } from '../../sim/world/violation.ts';

export interface Hunt {
  readonly checker: string;
  /** A pattern for the violation's message. By default any message matches. */
  readonly pattern?: RegExp;
  /** The most seeds to try, starting from 1. */
  readonly seeds: number;
  readonly run: (seed: number) => { readonly violation: Violation | null };
}

export function assertFound({ checker, pattern = /^/, seeds, run }: Hunt): void {
  const others = new Set<string>();
  for (let seed = 1; seed <= seeds; seed += 1) {
    const { violation } = run(seed);
    if (violation?.checker === checker && pattern.test(violation.message)) return;
    if (violation !== null) others.add(`${violation.checker}: ${violation.message}`);
  }
  assert.fail(`${checker} found nothing in ${seeds} seeds; others: ${[...others].join('; ')}`);
}

/** Replaces `method` with the result of `make` while `run` runs. */
export function planted<T extends object, K extends keyof T>(
  owner: T,
  method: K,
  make: (original: T[K]) => T[K],
  run: () => void,
): void {
  const original = owner[method];
  owner[method] = make(original);
  try {
    run();
  } finally {
    owner[method] = original;
  }
}
