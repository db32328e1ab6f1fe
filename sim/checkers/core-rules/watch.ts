/** The rules of the cores that decide about VMs and voters. Each reports under its own name. */
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { HostKnowledge } from '../../../src/protocols/vms/procedure.ts';
import type { Site } from '../../operations/site/site.ts';
import { takeTurns } from '../log-rules/watch.ts';
import { CLAIM_RULES } from './claims.ts';
import { FAILOVER_RULES } from './failover.ts';
import { FENCING_RULES } from './fencing.ts';
import { CoreFixture, type CoreRules } from './fixture.ts';
import { IMAGE_RULES } from './images.ts';
import { PLAN_RULES } from './plans.ts';
import { START_RULES } from './starts.ts';
import { VOTER_RULES } from './voters.ts';

export const CORE_RULES: CoreRules = {
  ...FENCING_RULES,
  ...FAILOVER_RULES,
  ...CLAIM_RULES,
  ...START_RULES,
  ...IMAGE_RULES,
  ...PLAN_RULES,
  ...VOTER_RULES,
};

export function watchCoreRules(site: Site): void {
  takeTurns(site, 'core', 3, CORE_RULES, (rule, { log, vms }, vm) =>
    tryRule(rule, log.machine, vm, vms.knowledge),
  );
}

/** Returns the first thing that went against the rule, on any of its stages. */
export function tryRule(
  rule: CoreRules[string],
  log: OwnershipMachine,
  vm: string,
  known: HostKnowledge,
): string | null {
  const stages: CoreFixture[] = [];
  const finding = (): string | null => stages.find((each) => each.finding)?.finding ?? null;
  try {
    rule(() => {
      const fixture = new CoreFixture(log, vm, known);
      stages.push(fixture);
      return fixture;
    });
  } catch (error) {
    // A core that has gone wrong may trip an assertion later, which says less.
    if (finding() === null) throw error;
  }
  return finding();
}
