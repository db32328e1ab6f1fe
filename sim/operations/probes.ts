/** A probe for each feature. They count what the agents did, not what the operators tried. */
import type { GroupChange, MigrationReceipt } from '../../src/api.ts';
import type { Plan } from '../../src/ports/placement.ts';
import type { SimHost } from '../world/world.ts';
import type { Command } from './operator/commands.ts';
import type { Site } from './site/site.ts';

export const PROBES = [
  'a VM started',
  'a VM stopped',
  'a VM started on a host without a vote',
  'a VM started under PBFT',
  'a start failed for its record',
  'a VM was declared off',
  'the start of a released VM was refused',
  'a stray writer prevented a start',
  "a silent host's report prevented a start",
  'an operator claimed a VM',
  'a claim resumed a frozen copy',
  'a late claim was refused',
  'a rebooted destination ended a VM that had just arrived',
  'fencing claimed a VM',
  'fencing claimed a VM under PBFT',
  'the fencing command failed',
  'a lying fence device was not used',
  'a call on hung storage was refused',
  'hung storage blocked only its own VM',
  'a host that was back killed its old copy',
  'a memory guest migrated',
  'a QEMU migrated by its stream',
  'a QEMU migrated by the direct path',
  'a VM migrated with a local disk',
  'a local disk went along on the direct path',
  'a VM migrated on a shared disk',
  'a VM migrated under PBFT',
  'a VM migrated by post-copy',
  'a VM was throttled',
  'a paused VM migrated',
  'a command resumed a paused VM',
  'a migration onto a clone was refused',
  'a migration onto a diverged replica was refused',
  'a start on a diverged replica was refused',
  'a copy onto its source was refused',
  'a VM booted from a snapshot',
  'a VM booted from a disk that had migrated',
  'a migration was cancelled',
  'a held migration was cut over',
  'a stop ended a held migration',
  'a held plan moved a VM',
  'a held VM failed over',
  'a plan moved a VM',
  'a plan was stopped',
  'a VM returned to a restored host',
  'autostart followed a reboot',
  'a VM migrated for its host to shut down',
  'a VM failed over after its host had shut down',
  'a guest that ignored its power button was killed',
  'a paused VM was resumed to shut down',
  'a guest shut down without an agent',
  'a start waited for a mount',
  'a voter was added',
  'a voter was replaced',
  'a host was removed',
  'a host was removed as fenced',
  'the cluster changed to PBFT',
  'the cluster changed to Raft',
  'a directory was emptied under a VM',
  'a directory was restored under a VM',
  'a quorum of voters was reinstalled',
  'a record in qemu-guests was damaged',
  'a record in domains was damaged',
  'a record in disks was damaged',
  'all hosts were off',
  'a cluster was recovered',
  'a cluster was recovered twice',
  'a cluster was recovered during faults',
  'a host rejoined during faults',
  'a fault interrupted a recovery',
  'a claim of a whole host restarted a VM',
  'a host rejoined',
  'an unconfirmed VM was held back',
  'an operator made a mistake',
  'a fault followed a step',
  'a domain migrated by its stream',
  'a domain migrated by the direct path',
  'a domain migrated with a local disk',
  'fencing claimed a domain',
  'the hook refused a virsh start',
  'the hook allowed a virsh start',
  'an operator tried to resume a migrating domain',
  'libvirtd died during a migration',
  'a keeper was killed',
] as const;

type Count = (probe: (typeof PROBES)[number], isHit?: boolean) => void;

export function countFeatures(site: Site): void {
  const { journal, world, copies, machines } = site;
  const count: Count = (probe, isHit = true) => world.sometimes(probe, isHit);
  journal.on('answered', (host, { call: { command }, outcome }) => {
    if (outcome.ok) return countSuccess(site, count, host, command, outcome.value);
    const { code, message } = outcome.error;
    count('a start failed for its record', command.type === 'start' && code === 'ERR_DWCP_STORAGE');
    count(
      'a late claim was refused',
      command.type === 'claim' && /not by the host|already/.test(message),
    );
    count('the start of a released VM was refused', /was released, and is still/.test(message));
    count('a stop ended a held migration', /cancelled by a stop/.test(message));
    count('a migration was cancelled', code === 'ERR_DWCP_CANCELLED');
  });
  journal.on('event', (_, { event }) => {
    if (event.type !== 'fault') return;
    const isLost = event.error.message.endsWith('just after it had migrated there');
    count('a rebooted destination ended a VM that had just arrived', isLost);
  });
  /** The VMs whose last migration is held, as far as its source has said. */
  const held = new Set<string>();
  journal.on('event', (_, { event }) => {
    if (event.type !== 'migration' || event.status.side !== 'source') return;
    if (event.status.hold === null) held.delete(event.status.guest);
    else held.add(event.status.guest);
  });
  journal.on('entry', (host, { now }) => {
    if (now?.owner !== host.name || now.by.type !== 'claimed' || now.by.operator !== 'fencing')
      return;
    count(
      'fencing claimed a domain',
      site.vms.some(({ name, domain }) => name === now.vm && domain),
    );
    count('a held VM failed over', held.has(now.vm));
    count(isPbft(site, host) ? 'fencing claimed a VM under PBFT' : 'fencing claimed a VM');
  });
  journal.on('booting', (host, { spec }) => {
    const args = spec.kind === 'qemu' ? spec.args.join() : '';
    count('a VM booted from a snapshot', args.includes('.qcow2'));
    count('a VM booted from a disk that had migrated', args.includes('/data/'));
    const voters = site.agents.node(host)?.ownership.group().voters ?? [];
    count('a VM started on a host without a vote', !voters.includes(host.name));
    count('a VM started under PBFT', isPbft(site, host));
  });
  journal.on('fencing', (_, { stage }) => count('the fencing command failed', stage === 'failed'));
  journal.on('copyEnded', (host, { copy }) => {
    const isByAgent = site.machine(host).isIsolated && !copy.isKilledFromOutside;
    count('a host that was back killed its old copy', isByAgent);
  });
  journal.on('planEnded', (_, { plan: { goal, moves: migrations, isCutOver = false } }) => {
    const hasMigrated = migrations.some(({ state }) => state === 'moved');
    count('a VM returned to a restored host', goal.type === 'restore' && hasMigrated);
    count('a held plan moved a VM', isCutOver && hasMigrated);
    count('a plan moved a VM', hasMigrated);
  });
  journal.on('directoryReplaced', (host, { by }) => {
    const how = by === 'backup' ? 'restored' : 'emptied';
    count(`a directory was ${how} under a VM`, copies.on(host).length > 0);
    count('a quorum of voters was reinstalled', site.isBootstrappedTwice);
  });
  for (const host of world.hosts) {
    host.whenCrashed(() => {
      count('all hosts were off', !site.isCalm && machines.every(({ isPowered }) => !isPowered));
    });
  }
}

function countSuccess(
  site: Site,
  count: Count,
  host: SimHost,
  command: Command,
  value: unknown,
): void {
  switch (command.type) {
    case 'start':
      return count('a VM started');
    case 'stop':
      return count('a VM stopped');
    case 'alreadyOff':
      return count('a VM was declared off');
    case 'stopPlan':
      return count('a plan was stopped', (value as Plan).moves.length > 0);
    case 'claim':
      count('a claim resumed a frozen copy', (value as { resumed: boolean }).resumed);
      return count('an operator claimed a VM');
    case 'migrate':
      count('a VM migrated under PBFT', isPbft(site, host));
      return countMigration(site, count, value as MigrationReceipt);
    case 'group':
      return countChange(count, command.change);
    default:
      return;
  }
}

function countMigration({ vms }: Site, count: Count, receipt: MigrationReceipt): void {
  count('a held migration was cut over', receipt.cutoverMs !== null);
  const { spec, domain } = vms.find(({ name }) => name === receipt.guest) ?? {};
  if (domain !== undefined) {
    count('a domain migrated with a local disk', receipt.disks.length > 0);
    return count(
      `a domain migrated by ${receipt.memory === 'direct' ? 'the direct path' : 'its stream'}`,
    );
  }
  if (spec?.kind !== 'qemu') return count('a memory guest migrated');
  count(
    receipt.memory === 'direct'
      ? 'a QEMU migrated by the direct path'
      : 'a QEMU migrated by its stream',
  );
  count('a VM migrated by post-copy', receipt.postcopy);
  count('a VM migrated with a local disk', receipt.disks.length > 0);
  count(
    'a local disk went along on the direct path',
    receipt.disks.length > 0 && receipt.memory === 'direct',
  );
  count('a VM migrated on a shared disk', spec.sharedDisks.length > 0);
}

function countChange(count: Count, change: GroupChange): void {
  if (change.type === 'add') count('a voter was added');
  if (change.type === 'replace') count('a voter was replaced');
  if (change.type === 'remove') {
    count(change.hostIsFenced === true ? 'a host was removed as fenced' : 'a host was removed');
  }
  if (change.type === 'consensus') {
    count(change.engine === 'pbft' ? 'the cluster changed to PBFT' : 'the cluster changed to Raft');
  }
}

function isPbft({ agents }: Site, host: SimHost): boolean {
  return agents.node(host)?.ownership.group().consensus?.engine === 'pbft';
}
