/** Which host rehearses the death of which. */

import { FORMAT_7 } from '../../ownership/formats.ts';
import { type HostKnowledge, trustsPeers } from '../procedure.ts';

const OTHER_HOSTS_MAX = 32;

/**
 * The sets of hosts whose joint death this host rehearses. Each host answers for its own VMs. The
 * first one by name also answers for those that cannot: the dead, whose VMs compete for the same room,
 * and those of 0.4.0. Under PBFT a host takes no other's word, and so answers for all.
 */
export function deathsToRehearse(knowledge: HostKnowledge): readonly (readonly string[])[] {
  const { self, log } = knowledge;
  const dead = knowledge.deadHosts();
  const older = log().format.number < FORMAT_7.number ? log().upgrade.hostsWithout(FORMAT_7) : [];
  const isTrusting = trustsPeers(knowledge);
  if (isTrusting && dead.length + older.length === 0) return [[self]];
  const live = log()
    .hosts.list()
    .flatMap(({ host }) => (dead.includes(host) ? [] : host));
  if (isTrusting && live.find((host) => !older.includes(host)) !== self) return [[self]];
  const others = live.filter((host) => host !== self && (!isTrusting || older.includes(host)));
  const oneByOne = [self, ...others.slice(0, OTHER_HOSTS_MAX)].map((host) => [host]);
  return dead.length === 0 ? oneByOne : [dead, ...oneByOne];
}
