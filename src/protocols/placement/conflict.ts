/**
 * Finds the smallest set of rules that together exclude every host for a VM (a minimum hitting
 * set).
 */
import type { HostRefusal } from '../../ports/placement.ts';

/**
 * The limit on search steps. It is needed because the search time is exponential in the size of the
 * answer.
 */
const TRIES_MAX = 20_000;

/**
 * Returns the rules' names, sorted. If the search runs out of tries, returns the smallest set
 * found.
 */
export function smallestConflictingRuleSet(refusals: readonly HostRefusal[]): readonly string[] {
  const byHost = new Map<string, readonly string[]>();
  for (const { host, rule, name = rule } of refusals) {
    byHost.set(host, [...(byHost.get(host) ?? []), name].sort());
  }
  const kinds = [...new Map([...byHost.values()].map((names) => [names.join(), names])).values()];
  let fewest = [...new Set(kinds.flat())];
  let tries = 0;
  const extend = (chosen: string[]): void => {
    tries += 1;
    if (chosen.length >= fewest.length || tries > TRIES_MAX) return;
    const open = kinds.find((names) => !names.some((name) => chosen.includes(name)));
    if (open === undefined) fewest = chosen;
    else for (const name of open) extend([...chosen, name]);
  };
  extend([]);
  return fewest.sort();
}
