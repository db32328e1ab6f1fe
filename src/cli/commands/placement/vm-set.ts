/** `dwcp vm set`: a VM's placement rules. */
import type { Command } from 'commander';
import { NO_RULES } from '../../../ports/placement.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { addCommand, printResult } from '../../output.ts';
import { applyRuleOptions, describeRules, type RuleOptions } from '../../vm-rules.ts';

export function addSetCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'set <vm>',
    'show or set the placement rules of a VM, which plans, starts and migrations obey',
    'dwcp vm set vm1 --require region=de,fr --apart web@rack',
  )
    .option(
      '--require <label=values...>',
      'its host must have one of these label values, such as region=de,fr',
    )
    .option('--near <host=ms...>', 'maximum round-trip time to a host, such as host-c=5ms')
    .option(
      '--apart <group...>',
      'anti-affinity group, GROUP[@LABEL][=N]: at most N (1) of its VMs per host or label value',
    )
    .option(
      '--together <group...>',
      'affinity group, GROUP[@LABEL]: its VMs share one host or label value',
    )
    .option(
      '--spread <group...>',
      'GROUP[@LABEL][=N]: its VMs span at least N (2) hosts or label values',
    )
    .option('--pinned', 'plans never migrate it')
    .option('--no-pinned', 'plans may migrate it again')
    .option('--max-downtime <ms>', 'downtime limit when a plan migrates it')
    .option(
      '--priority <class>',
      'urgent, normal or background: the order of plans, failovers and restarts',
    )
    .option(
      '--clear',
      'remove all earlier rules; otherwise an option replaces only rules of its kind',
    );
  addConnectionOptions(command).action(
    async (name: string, options: ConnectionOptions & RuleOptions) => {
      const rules = await withAgent(options, async (client) => {
        const oldRules = (await client.rules()).get(name) ?? NO_RULES;
        const newRules = applyRuleOptions(oldRules, options);
        if (JSON.stringify(newRules) !== JSON.stringify(oldRules))
          await client.setRules(name, newRules);
        return newRules;
      });
      printResult(options, { vm: name, rules }, `${name}: ${describeRules(rules)}`);
    },
  );
}
