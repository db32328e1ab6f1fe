/**
 * Hosts seldom send a command that the log must refuse, because they check first. So a broken rule
 * of the log would go unseen. These checkers send such commands to copies of the states that a run
 * reaches. Each rule reports under its own name.
 */
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { DEFINITION_PREFIX } from '../../../src/protocols/ownership/types.ts';
import type { Site } from '../../operations/site/site.ts';
import { DISK_RULES } from './disks.ts';
import { HOST_RULES } from './hosts.ts';
import { OWNER_RULES } from './owners.ts';
import { type LogRules, Trial } from './trial.ts';

export const LOG_RULES: LogRules = { ...OWNER_RULES, ...DISK_RULES, ...HOST_RULES };
const RULES = Object.entries(LOG_RULES);

/** The rules take turns, one after each successful command of an operator. */
export function watchLogRules({ journal, world, agents }: Site): void {
  const random = world.random('log rules');
  let turn = random.below(RULES.length);
  journal.on('answered', (host, { outcome }) => {
    const log = agents.node(host)?.log.machine;
    const vms = outcome.ok && log !== undefined ? idleVms(log) : [];
    if (log === undefined || vms.length === 0) return;
    turn = (turn + 1) % RULES.length;
    const [name, rule] = RULES[turn] as (typeof RULES)[number];
    const trial = new Trial(log, vms[random.below(vms.length)] as string);
    rule(trial);
    if (trial.finding !== null) world.violate(`log/${name}`, trial.finding);
  });
}

function idleVms(log: OwnershipMachine): readonly string[] {
  if (!log.upgrade.isLatest || log.charter.carried !== null || log.notUpgraded().length > 0)
    return [];
  return log
    .list()
    .filter(({ owner, migration }) => migration === null && log.hosts.has(owner))
    .map(({ vm }) => vm)
    .filter((vm) => log.documents.byKey.has(DEFINITION_PREFIX + vm));
}
