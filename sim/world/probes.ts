import type { Decisions } from './decisions.ts';
import type { FaultPlan } from './fault-plan.ts';

/**
 * Coverage probes that a campaign must hit (`sometimes`), and sites that make rare code paths
 * common (`buggify`). As in FoundationDB, a site is enabled or disabled for a whole run, so that
 * different runs stress different paths.
 */
export class Probes {
  readonly #counts = new Map<string, number>();
  readonly #fired = new Map<string, number>();
  readonly #sites = new Map<string, boolean>();
  readonly #decisions: Decisions;
  readonly #buggify: FaultPlan['buggify'];

  constructor(decisions: Decisions, buggify: FaultPlan['buggify']) {
    this.#decisions = decisions;
    this.#buggify = buggify;
  }

  /** `hit` false only makes the label known, so that a campaign can report the label as missed. */
  sometimes(label: string, hit: boolean): void {
    this.#counts.set(label, (this.#counts.get(label) ?? 0) + (hit ? 1 : 0));
  }

  buggify(label: string): boolean {
    const { sitePermyriad, firePermyriad, disabled } = this.#buggify;
    let on = this.#sites.get(label);
    if (on === undefined) {
      const drawn = this.#decisions.stream(`buggify/${label}/site`).chance(sitePermyriad);
      on = drawn && !disabled.includes(label);
      this.#sites.set(label, on);
    }
    if (!on || !this.#decisions.stream(`buggify/${label}`).chance(firePermyriad)) return false;
    this.#fired.set(label, (this.#fired.get(label) ?? 0) + 1);
    return true;
  }

  counts(): Record<string, number> {
    return sorted(this.#counts);
  }

  fired(): Record<string, number> {
    return sorted(this.#fired);
  }
}

function sorted(counts: ReadonlyMap<string, number>): Record<string, number> {
  return Object.fromEntries([...counts].sort(([a], [b]) => (a < b ? -1 : 1)));
}
