/**
 * `dwcp host`: joins a cluster through the address of any member, leaves the cluster, or lists its
 * hosts.
 */

import type { Command } from 'commander';
import type { GroupMember } from '../../api.ts';
import { formatBytes } from '../../util/units.ts';
import {
  addConnectionOptions,
  type ConnectionOptions,
  parseAddress,
  withAgent,
} from '../agent-connection.ts';
import { addCommand, formatTable, printResult } from '../output.ts';
import { formatMemberTable } from './group.ts';
import { addMaintenanceCommands } from './placement/maintenance.ts';
import { addHostRecoveryCommands } from './recovery.ts';

const HOST_TABLE_HEADER = [
  'HOST',
  'VOTES',
  'HEALTH',
  'ADDRESS',
  'VMS',
  'FREE MEMORY',
  'LOAD',
  'DWCP',
  'AGE',
  'LABELS',
];

const COLUMNS_HELP = `
HEALTH is "dead" for a host that "dwcp status" calls unreachable or shut down.
LOAD is the load average of a minute, and the number of processors.
AGE is the time since the host reported these figures.`;

export function addHostCommands(program: Command): void {
  const host = program
    .command('host')
    .description('list, drain and restore hosts; join or leave a cluster');
  host.addHelpText('after', '\nExample:\n  dwcp host join 10.0.0.1:7000');
  const join = addCommand(
    host,
    'join <address>',
    'join the cluster of the host at this address; needs group.join in the configuration',
    'dwcp host join 10.0.0.1:7000',
  );
  addConnectionOptions(join).action(async (text: string, options: ConnectionOptions) => {
    const memberAddress = await parseAddress('the address', text);
    const members = await withAgent(options, (client) => client.joinGroup(memberAddress));
    printResult(options, members, formatMemberTable(members));
  });
  const leave = addCommand(
    host,
    'leave',
    'remove this host from its cluster; evacuate it first',
    'dwcp host leave',
  );
  addConnectionOptions(leave).action(async (options: ConnectionOptions) => {
    const { node } = await withAgent(options, async (client) => {
      const status = await client.status();
      await client.changeGroup({ type: 'remove', host: status.node });
      return status;
    });
    printResult(options, { host: node, left: true }, `${node} left the cluster; its agent exits`);
  });
  const setAddress = addCommand(
    host,
    'set-address <host=address...>',
    'tell this host where the others are, after all have changed their addresses; needs no quorum',
    'dwcp host set-address host-b=10.1.0.2 host-c=10.1.0.3',
  );
  addConnectionOptions(setAddress).action(async (pairs: string[], options: ConnectionOptions) =>
    (await import('../set-address.ts')).setAddresses(pairs, options),
  );
  addMaintenanceCommands(host);
  addHostRecoveryCommands(host);
  const list = addCommand(
    host,
    'list',
    'list the hosts with their health, free memory, load and labels',
    'dwcp host list',
  ).addHelpText('after', COLUMNS_HELP);
  addConnectionOptions(list).action(async (options: ConnectionOptions) => {
    const members = await withAgent(options, (client) => client.groupMembers());
    printResult(options, members, formatTable(HOST_TABLE_HEADER, members.map(hostRow)));
  });
}

function hostRow({
  host,
  vote,
  health,
  address: listenAddress,
  vms,
  record,
  isDrained,
  isWitness,
  isOlder,
}: GroupMember): readonly string[] {
  const memberCells = [
    host,
    vote,
    [
      health,
      ...(isDrained ? ['drained'] : []),
      ...(record?.shutdown ? ['shutdown announced'] : []),
      ...(isWitness ? ['witness'] : []),
      ...(isOlder ? ['not upgraded'] : []),
    ].join(', '),
    listenAddress ?? '-',
    `${vms.length}`,
  ];
  if (!record) return HOST_TABLE_HEADER.map((_, column) => memberCells[column] ?? '-');
  const labels = Object.entries(record.labels).map(([key, value]) => `${key}=${value}`);
  return [
    ...memberCells,
    `${formatBytes(record.roomBytes)} of ${formatBytes(record.memoryBytes)}`,
    `${record.load.toFixed(1)} of ${record.processors}`,
    record.versions['dwcp'] ?? '-',
    `${Math.round(record.ageMs / 1_000)} s${record.isStale ? ', stale' : ''}`,
    labels.join(',') || '-',
  ];
}
