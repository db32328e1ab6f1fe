/** `dwcp group`: which hosts decide who runs what, and how they are changed while VMs run. */
import { Argument, type Command } from 'commander';
import type { GroupChange, GroupMember } from '../../api.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeConsensus } from '../consensus-display.ts';
import { addCommand, formatTable, printResult } from '../output.ts';

interface RemovalOptions extends ConnectionOptions {
  readonly hostIsFenced?: true;
}

const FENCED = 'your word that no VM of the host that goes runs any more';

export function addGroupCommands(program: Command): void {
  const group = program.command('group').description('the hosts that decide who runs which VM');
  group.addHelpText('after', '\nExample:\n  dwcp group list --config agent.yaml');
  addListCommand(group);
  addChangeCommands(group);
  addConsensusCommands(group);
  addVouchCommand(group);
}

function addListCommand(group: Command): void {
  const command = addCommand(
    group,
    'list',
    'its hosts, and which of them vote',
    'dwcp group list --config agent.yaml',
  );
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const members = await withAgent(options, (client) => client.groupMembers());
    printResult(options, members, describe(members));
  });
}

function addChangeCommands(group: Command): void {
  const add = addCommand(
    group,
    'add <host>',
    'give a vote to a host that has joined',
    'dwcp group add host-d --config agent.yaml',
  );
  addConnectionOptions(add).action((host: string, options: ConnectionOptions) =>
    change(options, { type: 'add', host }),
  );
  const remove = addCommand(
    group,
    'remove <host>',
    'take a host out of the group; its VMs are moved away first',
    'dwcp group remove host-c --config agent.yaml',
  ).option('--host-is-fenced', FENCED);
  addConnectionOptions(remove).action((host: string, options: RemovalOptions) =>
    change(options, { type: 'remove', host, hostIsFenced: options.hostIsFenced === true }),
  );
  const replace = addCommand(
    group,
    'replace <old> <new>',
    'give the vote of one host to another, and take the first out of the group',
    'dwcp group replace host-c host-d --config agent.yaml',
  ).option('--host-is-fenced', FENCED);
  addConnectionOptions(replace).action((host: string, by: string, options: RemovalOptions) =>
    change(options, { type: 'replace', host, by, hostIsFenced: options.hostIsFenced === true }),
  );
}

function addConsensusCommands(group: Command): void {
  const consensus = addCommand(
    group,
    'consensus',
    'show how the group agrees, or change it while VMs run',
    'dwcp group consensus pbft --why "a partner joins" --config agent.yaml',
  )
    .addArgument(
      new Argument('[engine]', 'raft believes every host, pbft none').choices(['raft', 'pbft']),
    )
    .option('--why <text>', 'the reason, for the status of all hosts');
  addConnectionOptions(consensus).action(
    (engine: 'raft' | 'pbft' | undefined, options: ConnectionOptions & { readonly why?: string }) =>
      showConsensusAfter(
        options,
        engine === undefined ? null : { type: 'consensus', engine, why: options.why ?? '' },
      ),
  );
  const withdraw = addCommand(
    group,
    'withdraw',
    "under pbft: take back this host's consent to a change that still waits",
    'dwcp group withdraw --config agent.yaml',
  );
  addConnectionOptions(withdraw).action((options: ConnectionOptions) =>
    showConsensusAfter(options, { type: 'withdraw' }),
  );
}

function addVouchCommand(group: Command): void {
  const vouch = addCommand(
    group,
    'vouch <vm>',
    'under pbft: let another host claim a VM whose owner is dead',
    'dwcp group vouch vm1 --for host-b --host-is-fenced --config agent.yaml',
  )
    .requiredOption('--for <host>', 'the host that is to claim the VM')
    .requiredOption('--host-is-fenced', 'your word that the owner cannot run the VM any more');
  addConnectionOptions(vouch).action(
    async (vm: string, options: ConnectionOptions & { readonly for: string }) => {
      const host = options.for;
      await withAgent(options, (client) => client.changeGroup({ type: 'vouch', vm, host }));
      printResult(
        options,
        { vm, for: host },
        `noted; on ${host} run: dwcp vm claim ${vm} --host-is-fenced`,
      );
    },
  );
}

async function showConsensusAfter(
  options: ConnectionOptions,
  wanted: GroupChange | null,
): Promise<void> {
  const { group } = await withAgent(options, async (client) => {
    if (wanted !== null) await client.changeGroup(wanted);
    return client.status();
  });
  printResult(
    options,
    group.consensus ?? { engine: 'raft' },
    describeConsensus(group.consensus).join('\n') || 'consensus raft',
  );
}

async function change(options: ConnectionOptions, wanted: GroupChange): Promise<void> {
  const members = await withAgent(options, (client) => client.changeGroup(wanted));
  printResult(options, members, describe(members));
}

export function describe(members: readonly GroupMember[]): string {
  const rows = members.map(({ host, vote, address, connected, health, vms }) => [
    host,
    vote,
    health,
    address ?? '-',
    connected === null ? 'this host' : connected ? 'connected' : 'down',
    vms.join(', ') || '-',
  ]);
  return formatTable(['HOST', 'VOTES', 'HEALTH', 'ADDRESS', 'LINK', 'VMS'], rows);
}
