/**
 * Finds the smallest set of rules that together exclude every host for a VM (a minimum hitting
 * set).
 */
import type { HostRefusal } from '../../ports/placement.ts';

/**
 * The limit on search steps. It is needed because the search time is exponential in the size of the
 * answer.
 */
const SEARCH_STEPS_MAX = 20_000;

/**
 * Returns the rules' names, sorted. If the search runs out of tries, returns the smallest set
 * found.
 */
export function smallestConflictingRuleSet(refusals: readonly HostRefusal[]): readonly string[] {
  const ruleNamesByHost = new Map<string, readonly string[]>();
  for (const { host, rule, name = rule } of refusals) {
    ruleNamesByHost.set(host, [...(ruleNamesByHost.get(host) ?? []), name].sort());
  }
  const distinctRuleSets = [
    ...new Map([...ruleNamesByHost.values()].map((names) => [names.join(), names])).values(),
  ];
  let smallestSet = [...new Set(distinctRuleSets.flat())];
  let searchSteps = 0;
  const extendRuleSet = (chosenRules: string[]): void => {
    searchSteps += 1;
    if (chosenRules.length >= smallestSet.length || searchSteps > SEARCH_STEPS_MAX) return;
    const uncoveredRuleSet = distinctRuleSets.find(
      (names) => !names.some((name) => chosenRules.includes(name)),
    );
    if (uncoveredRuleSet === undefined) smallestSet = chosenRules;
    else for (const name of uncoveredRuleSet) extendRuleSet([...chosenRules, name]);
  };
  extendRuleSet([]);
  return smallestSet.sort();
}
