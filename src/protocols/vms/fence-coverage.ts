/** Which hosts can fence which, from what each one publishes about its own configuration. */

import type { GroupMember } from '../../ports/group/group.ts';
import type { Fencing } from '../../ports/vms.ts';
import { FORMAT_6 } from '../ownership/formats.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';

/** Stands for a fencing command, which serves every host. */
export const EVERY_HOST = '*';
/** Keeps a host's report small. */
export const REPORTED_FENCE_DEVICES_MAX = 32;
const NAMES_SHOWN_MAX = 8;

type Member = Pick<GroupMember, 'host' | 'record' | 'isWitness'>;

/** What a host with this configuration publishes. */
export function fenceableHostsOf({ command = [], hosts = {} }: Partial<Fencing>): string[] {
  if (command.length > 0) return [EVERY_HOST];
  return Object.keys(hosts).sort().slice(0, REPORTED_FENCE_DEVICES_MAX);
}

/**
 * One warning for each set of hosts that lack a means of fencing which another host has. A witness
 * is never a failover target, so it needs none.
 */
export function fenceCoverageWarnings(
  members: readonly Member[],
  log: Pick<OwnershipMachine, 'format'>,
): readonly string[] {
  // The record of a host that last ran 0.3.0 does not say whom it can fence.
  if (log.format.number < FORMAT_6.number) return [];
  const known = new Set(members.flatMap(({ record }) => record?.fenceableHosts ?? []));
  const fencers = members.filter(
    ({ record, isWitness }) => record && !isWitness && record.fenceableHosts?.[0] !== EVERY_HOST,
  );
  const victimsByLackingHosts = new Map<string, string[]>();
  for (const { host: victim } of members) {
    if (!known.has(victim) && !known.has(EVERY_HOST)) continue;
    const lacking = fencers.filter((each) => lacksDevice(each, victim)).map(({ host }) => host);
    if (lacking.length === 0) continue;
    const names = listNames(lacking);
    victimsByLackingHosts.set(names, [...(victimsByLackingHosts.get(names) ?? []), victim]);
  }
  return [...victimsByLackingHosts]
    .slice(0, NAMES_SHOWN_MAX)
    .map(
      ([lacking, victims]) =>
        `only some hosts know how to fence ${listNames(victims)}; copy fencing.hosts or fencing.command into the configuration file of ${lacking}`,
    );
}

export function canAnyFence(members: readonly Member[], victim: string): boolean {
  return members.some(
    (each) =>
      each.host !== victim &&
      (each.record?.fenceableHosts?.[0] === EVERY_HOST || !lacksDevice(each, victim)),
  );
}

function lacksDevice({ host, record }: Member, victim: string): boolean {
  const devices = record?.fenceableHosts ?? [];
  const lastOfFullList = devices[REPORTED_FENCE_DEVICES_MAX - 1];
  const mayBeUnlisted = lastOfFullList !== undefined && victim > lastOfFullList;
  return host !== victim && !mayBeUnlisted && !devices.includes(victim);
}

export function listNames(names: readonly string[]): string {
  const shown = names.slice(0, NAMES_SHOWN_MAX).join(', ');
  const omittedCount = names.length - NAMES_SHOWN_MAX;
  return omittedCount > 0 ? `${shown} and ${omittedCount} more` : shown;
}
