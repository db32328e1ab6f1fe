/** Bugs that tests plant, and the checker that has to find each. */
import assert from 'node:assert/strict';
import type { Violation } from '../../sim/world/violation.ts';

export interface Hunt {
  readonly checker: string;
  /** Of its message; default any. */
  readonly pattern?: RegExp;
  /** From 1 on, until it is found. */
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

/** While `run` runs, `method` is what `make` makes of it. */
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
