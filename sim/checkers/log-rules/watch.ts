/**
 * Hosts seldom send a command that the log must refuse, because they check first. So a broken rule
 * of the log would go unseen. These checkers send such commands to copies of the states that a run
 * reaches. Each rule reports under its own name.
 */
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import { VM_DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import type { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import type { Site } from '../../operations/site/site.ts';
import { DISK_RULES } from './disks.ts';
import { LogFixture, type LogRules } from './fixture.ts';
import { HOST_RULES } from './hosts.ts';
import { OWNER_RULES } from './owners.ts';

export const LOG_RULES: LogRules = { ...OWNER_RULES, ...DISK_RULES, ...HOST_RULES };

export function watchLogRules(site: Site): void {
  takeTurns(site, 'log', 1, LOG_RULES, (rule, { log }, vm) => {
    const fixture = new LogFixture(log.machine, vm);
    rule(fixture);
    return fixture.finding;
  });
}

/** The rules take turns, after one in `oneIn` of the operators' successful commands. `judge` returns a finding. */
export function takeTurns<Rule>(
  { journal, world, agents }: Site,
  kind: string,
  oneIn: number,
  byName: Readonly<Record<string, Rule>>,
  judge: (rule: Rule, node: SpawnedNode, vm: string) => string | null,
): void {
  const rules = Object.entries(byName);
  const random = world.random(`${kind} rules`);
  let turn = random.below(rules.length);
  journal.on('answered', (host, { outcome }) => {
    const node = agents.node(host);
    const isDue = outcome.ok && node !== null && random.below(oneIn) === 0;
    const vms = isDue ? idleVms(node.log.machine) : [];
    if (node === null || vms.length === 0) return;
    turn = (turn + 1) % rules.length;
    const [name, rule] = rules[turn] as [string, Rule];
    const finding = judge(rule, node, vms[random.below(vms.length)] as string);
    if (finding !== null) world.violate(`${kind}/${name}`, finding);
  });
}

function idleVms(log: OwnershipMachine): readonly string[] {
  if (
    !log.format.hasWantedStates ||
    log.eraVoting.passedProposal !== null ||
    log.votersBeforeFormat2().length > 0
  )
    return [];
  return log
    .list()
    .filter(({ owner, migration }) => migration === null && log.hosts.has(owner))
    .map(({ vm }) => vm)
    .filter((vm) => log.documents.byKey.has(VM_DEFINITION_PREFIX + vm));
}
