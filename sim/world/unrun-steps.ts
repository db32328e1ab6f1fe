/**
 * Finds a forgotten `yield*`: a generator of the shipped code, such as a `Steps`, must begin in the
 * event that made it, unless it was passed to `mayRunLater`. So no crash and no stop of an actor can
 * come in between. The build marks the generators (scripts/mark-generators.mjs).
 */
import type { GeneratorWatcher } from '../../src/util/steps.ts';
import type { Checker, Finding } from './violation.ts';

interface Made {
  readonly name: string;
  /** How many generators had begun when it was made. */
  readonly begunBefore: number;
}

export class UnrunSteps implements GeneratorWatcher, Checker<unknown>, Disposable {
  readonly name = 'unrun-steps';
  readonly #outerWatcher = globalThis.dwcpGeneratorWatcher;
  readonly #waiting = new Set<Made>();
  #begun = 0;

  constructor() {
    globalThis.dwcpGeneratorWatcher = this;
  }

  made(name: string): () => void {
    const made = { name, begunBefore: this.#begun };
    this.#waiting.add(made);
    return () => {
      this.#waiting.delete(made);
      this.#begun += 1;
    };
  }

  /** A mark cannot name its own generator, so this spares all that were made since one last began. */
  spareNewest(): void {
    for (const made of this.#waiting) {
      if (made.begunBefore === this.#begun) this.#waiting.delete(made);
    }
  }

  readonly onEvent = (): Finding | null => {
    if (this.#waiting.size === 0) return null;
    const names = [...this.#waiting].map(({ name }) => name).join(', ');
    return {
      message: `made and not run: ${names}. Its caller lacks a yield*, or mayRunLater if it keeps the steps`,
    };
  };

  [Symbol.dispose](): void {
    globalThis.dwcpGeneratorWatcher = this.#outerWatcher;
  }
}
