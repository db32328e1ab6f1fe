/**
 * What operators said of VMs, the same on every host in the end: of two words about a VM the later counts, which hosts tell
 * by counting. It outlives the host that a VM runs on.
 */
import { NO_RULES, type VmRules } from '../../ports/placement.ts';

export interface Stamp {
  /** One more than the highest that its author knew of this VM. */
  readonly version: number;
  /** Of two entries with the same version, that of the greater name counts. */
  readonly author: string;
}

export interface RuleEntry extends Stamp {
  readonly vm: string;
  readonly rules: VmRules;
}

const ENTRIES_MAX = 20_000;

export class RuleBook {
  readonly #entries = new Map<string, RuleEntry>();
  /** Given away by `next`, and maybe not merged yet. */
  readonly #versions = new Map<string, number>();

  get isFull(): boolean {
    return this.#entries.size >= ENTRIES_MAX;
  }

  /** Of VMs that have some. */
  rules(): ReadonlyMap<string, VmRules> {
    const said = [...this.#entries.values()].filter(({ rules }) => !isEmpty(rules));
    return new Map(said.map(({ vm, rules }) => [vm, rules]));
  }

  /** Forgotten words stay as empty ones: a host that was away would bring the old ones back. */
  entries(): readonly RuleEntry[] {
    return [...this.#entries.values()];
  }

  next(vm: string, author: string, rules: VmRules | null): RuleEntry {
    const known = this.#entries.get(vm)?.version ?? 0;
    const version = Math.max(known, this.#versions.get(vm) ?? 0) + 1;
    this.#versions.set(vm, version);
    return { vm, version, author, rules: rules ?? NO_RULES };
  }

  isNews(entry: RuleEntry): boolean {
    const known = this.#entries.get(entry.vm);
    return known === undefined ? !this.isFull : isLater(entry, known);
  }

  /** What is no news changes nothing. */
  merge(entry: RuleEntry): void {
    if (this.isNews(entry)) this.#entries.set(entry.vm, entry);
  }
}

export function isLater(entry: Stamp, known: Stamp): boolean {
  if (entry.version !== known.version) return entry.version > known.version;
  return entry.author > known.author;
}

function isEmpty(rules: VmRules): boolean {
  return JSON.stringify(rules) === JSON.stringify(NO_RULES);
}
