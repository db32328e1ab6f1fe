/**
 * `dwcp group` (alias `cluster`): shows and changes the cluster's voters and its consensus
 * protocol.
 */

import { Argument, type Command } from 'commander';
import type { GroupChange, GroupMember } from '../../api.ts';
import { shell } from '../../util/shell.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeConsensus } from '../consensus-display.ts';
import { addCommand, formatTable, printResult } from '../output.ts';
import { addRecoverCommand } from './recovery.ts';

interface MemberRemovalOptions extends ConnectionOptions {
  readonly hostIsFenced?: true;
}

const HOST_IS_FENCED_HELP = 'confirm that the removed host is powered off and runs no VM';

export function addGroupCommands(program: Command): void {
  const group = program
    .command('group')
    .alias('cluster')
    .description('manage the voters and the consensus protocol of the cluster');
  group.addHelpText('after', '\nExample:\n  dwcp group list');
  addListCommand(group);
  addMembershipCommands(group);
  addRecoverCommand(group);
  addConsensusCommands(group);
  addVouchCommand(group);
}

function addListCommand(group: Command): void {
  const command = addCommand(
    group,
    'list',
    'list the hosts of the cluster, and which of them vote',
    'dwcp group list',
  );
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const members = await withAgent(options, (client) => client.groupMembers());
    printResult(options, members, formatMemberTable(members));
  });
}

function addMembershipCommands(group: Command): void {
  const add = addCommand(
    group,
    'add <host>',
    'make a host that has joined a voter',
    'dwcp group add host-d',
  );
  add.option('--witness', 'it only votes, and takes no VMs');
  addConnectionOptions(add).action(
    async (host: string, options: ConnectionOptions & { readonly witness?: true }) => {
      if (!options.witness) return applyGroupChange(options, { type: 'add', host });
      const members = await withAgent(options, (client) =>
        client.recovery({ type: 'addWitness', host }),
      );
      printResult(options, members, formatMemberTable(members));
    },
  );
  const remove = addCommand(
    group,
    'remove <host>',
    'remove a host from the cluster; evacuate it first',
    'dwcp group remove host-c',
  ).option('--host-is-fenced', HOST_IS_FENCED_HELP);
  addConnectionOptions(remove).action((host: string, options: MemberRemovalOptions) =>
    applyGroupChange(options, {
      type: 'remove',
      host,
      hostIsFenced: options.hostIsFenced === true,
    }),
  );
  const replace = addCommand(
    group,
    'replace <old> <new>',
    'make the new host a voter and remove the old one',
    'dwcp group replace host-c host-d',
  ).option('--host-is-fenced', HOST_IS_FENCED_HELP);
  addConnectionOptions(replace).action(
    (host: string, replacement: string, options: MemberRemovalOptions) =>
      applyGroupChange(options, {
        type: 'replace',
        host,
        by: replacement,
        hostIsFenced: options.hostIsFenced === true,
      }),
  );
}

function addConsensusCommands(group: Command): void {
  const consensus = addCommand(
    group,
    'consensus',
    'show the consensus protocol, or change it while VMs run',
    'dwcp group consensus pbft --why "a partner joins"',
  )
    .addArgument(
      new Argument('[engine]', 'raft trusts every host; pbft tolerates hosts that lie').choices([
        'raft',
        'pbft',
      ]),
    )
    .option('--why <text>', 'a reason, shown by "dwcp status" on every host');
  addConnectionOptions(consensus).action(
    (engine: 'raft' | 'pbft' | undefined, options: ConnectionOptions & { readonly why?: string }) =>
      changeAndShowConsensus(
        options,
        engine === undefined ? null : { type: 'consensus', engine, why: options.why ?? '' },
      ),
  );
  const withdraw = addCommand(
    group,
    'withdraw',
    "PBFT: withdraw this host's consent to a pending change",
    'dwcp group withdraw',
  );
  addConnectionOptions(withdraw).action((options: ConnectionOptions) =>
    changeAndShowConsensus(options, { type: 'withdraw' }),
  );
}

function addVouchCommand(group: Command): void {
  const vouch = addCommand(
    group,
    'vouch <vm>',
    'PBFT: allow another host to claim a VM whose owner is dead',
    'dwcp group vouch vm1 --for host-b --host-is-fenced',
  )
    .requiredOption('--for <host>', 'the host that will claim the VM')
    .requiredOption('--host-is-fenced', 'confirm that the owner is powered off');
  addConnectionOptions(vouch).action(
    async (vm: string, options: ConnectionOptions & { readonly for: string }) => {
      const host = options.for;
      await withAgent(options, (client) => client.changeGroup({ type: 'vouch', vm, host }));
      printResult(
        options,
        { vm, for: host },
        `consent recorded; on ${host} run: ${shell`dwcp vm claim ${vm} --host-is-fenced`}`,
      );
    },
  );
}

async function changeAndShowConsensus(
  options: ConnectionOptions,
  requestedChange: GroupChange | null,
): Promise<void> {
  const { group } = await withAgent(options, async (client) => {
    if (requestedChange !== null) await client.changeGroup(requestedChange);
    return client.status();
  });
  printResult(options, group.consensus, describeConsensus(group.consensus).join('\n'));
}

async function applyGroupChange(
  options: ConnectionOptions,
  requestedChange: GroupChange,
): Promise<void> {
  const members = await withAgent(options, (client) => client.changeGroup(requestedChange));
  printResult(options, members, formatMemberTable(members));
}

export function formatMemberTable(members: readonly GroupMember[]): string {
  const rows = members.map(
    ({ host, vote, address, connected, health, vms, isOlder, isWitness }) => [
      host,
      isWitness ? `${vote}, witness` : vote,
      isOlder ? `${health}, not upgraded` : health,
      address ?? '-',
      connected === null ? 'this host' : connected ? 'connected' : 'down',
      vms.join(', ') || '-',
    ],
  );
  return formatTable(['HOST', 'VOTES', 'HEALTH', 'ADDRESS', 'LINK', 'VMS'], rows);
}
