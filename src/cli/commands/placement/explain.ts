/** `dwcp explain`: shows which hosts can run a VM, and why the others cannot. */
import type { Command } from 'commander';
import type { HostVerdict, VmRules } from '../../../ports/placement.ts';
import { smallestConflictingRuleSet } from '../../../protocols/placement/conflict.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../../agent-connection.ts';
import { addCommand, formatTable, printResult } from '../../output.ts';
import { describeRules } from '../../vm-rules.ts';

export function addExplainCommand(program: Command): void {
  const description = 'show which hosts can run a VM, and which rule excludes the others';
  const command = addCommand(program, 'explain <vm>', description, 'dwcp explain vm1');
  addConnectionOptions(command).action(async (vm: string, options: ConnectionOptions) => {
    const { hosts, rules } = await withAgent(options, async (client) => ({
      hosts: await client.explain(vm),
      rules: (await client.rules()).get(vm) ?? null,
    }));
    const fitsNowhere = hosts.every(({ refusals }) => refusals.length > 0);
    const conflictingRules = fitsNowhere
      ? smallestConflictingRuleSet(hosts.flatMap(({ refusals }) => refusals))
      : [];
    const conflictLine = fitsNowhere
      ? `\nevery host is ruled out by ${conflictingRules.join(' and ')}`
      : '';
    printResult(
      options,
      { vm, rules, hosts, conflict: conflictingRules },
      describeVerdicts(vm, rules, hosts) + conflictLine,
    );
  });
}

function describeVerdicts(
  vm: string,
  rules: VmRules | null,
  hosts: readonly HostVerdict[],
): string {
  const rows = hosts.map(({ host, isThere, refusals, loadShare, cost }) => [
    host,
    isThere ? 'runs there' : refusals.length === 0 ? 'yes' : 'no',
    loadShare > 1 ? 'over 100 %' : `${Math.round(loadShare * 100)} %`,
    cost.toFixed(0),
    refusals.map(({ rule, reason }) => `${rule}: ${reason}`).join('; ') || '-',
  ]);
  const rulesText = rules === null ? 'no rules' : describeRules(rules);
  const header = ['HOST', 'ELIGIBLE', 'MEMORY USE WITH VM', 'COST', 'WHY NOT'];
  return `${vm}: ${rulesText}\n${formatTable(header, rows)}`;
}
