/** `dwcp vm set`: a VM's placement rules, which every plan obeys. */
import type { Command } from 'commander';
import { NO_RULES } from '../../../ports/placement.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { addCommand, printResult } from '../../output.ts';
import { changedRules, describeRules, type RuleOptions } from '../../vm-rules.ts';

export function addSetCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'set <vm>',
    'say where a VM may run; without options, show what was said',
    'dwcp vm set vm1 --require region=de,fr --apart web@rack --config agent.yaml',
  )
    .option('--require <label=values...>', 'its host has one of these values, such as region=de,fr')
    .option('--near <host=ms...>', 'its host is so near to that one, such as host-c=5ms')
    .option('--apart <group...>', 'VMs that say so of a group share no host, or no ZONE: web@rack')
    .option('--together <group...>', 'VMs that say so of a group share a host, or a ZONE: db@site')
    .option('--spread <group...>', 'VMs that say so of a group use several zones: web@site=2')
    .option('--pinned', 'plans leave it where it is')
    .option('--no-pinned', 'plans may move it again')
    .option('--max-downtime <ms>', 'how long it may stand still when a plan moves it')
    .option('--priority <class>', 'urgent, normal or background: which VMs a plan moves first')
    .option('--clear', 'take back all that was said before');
  addConnectionOptions(command).action(
    async (name: string, options: ConnectionOptions & RuleOptions) => {
      const rules = await withAgent(options, async (client) => {
        const before = (await client.rules()).get(name) ?? NO_RULES;
        const now = changedRules(before, options);
        if (JSON.stringify(now) !== JSON.stringify(before)) await client.setRules(name, now);
        return now;
      });
      printResult(options, { vm: name, rules }, `${name}: ${describeRules(rules)}`);
    },
  );
}
