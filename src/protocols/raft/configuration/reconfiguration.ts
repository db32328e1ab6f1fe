/**
 * Chooses the leader's next step in making the Raft configuration match the host table, the
 * replicated list of hosts and their roles. Every step is idempotent, so a new leader can continue
 * at any point. A new voter is first marked as a learner in the table, then added as a Raft
 * learner. Once it has caught up, it is marked as a voter, and finally made a Raft voter.
 */

import type { GroupHost, HostCommand } from '../../../ports/ownership/types.ts';
import { hasMajority } from '../../consensus/quorum.ts';
import type { OwnershipMachine } from '../../ownership/machine.ts';
import type { ConfigurationChange, ConfigurationMode, RaftStatus } from '../types.ts';
import { isJoint } from './configuration.ts';

export type ReconfigurationStep =
  | {
      readonly type: 'changeConfiguration';
      readonly mode: ConfigurationMode;
      readonly changes: readonly ConfigurationChange[];
    }
  | { readonly type: 'propose'; readonly command: HostCommand }
  /** A precondition is not met yet. Check again soon. */
  | { readonly type: 'wait' }
  | { readonly type: 'settled' };

/** How many entries a learner may lag and still be promoted. Under load it always lags a little. */
const PROMOTION_LAG_ENTRIES_MAX = 128;

/** A peer that has not been heard from since `livenessCutoffUs` is considered down. */
export function nextReconfiguration(
  machine: OwnershipMachine,
  raft: RaftStatus,
  livenessCutoffUs: number,
): ReconfigurationStep {
  const { configuration, configurationIndex, commitIndex } = raft;
  if (isJoint(configuration) || configurationIndex > commitIndex) return { type: 'wait' };
  const hosts = machine.hosts.list();
  const isAlive = (number: number): boolean =>
    number === raft.id ||
    raft.peers.some(({ id, lastContactUs }) => {
      return id === number && lastContactUs !== null && lastContactUs >= livenessCutoffUs;
    });
  const changes = changesToMatchHosts(hosts, raft);
  if (changes.length > 0) return stepForChanges(hosts, changes, isAlive);
  const learners = hosts.filter(({ role }) => role === 'learner');
  if (learners.length === 0) return { type: 'settled' };
  for (const learner of learners) {
    const command = nextRoleChange(learner, machine, raft, isAlive);
    if (command !== null) return { type: 'propose', command };
  }
  return { type: 'wait' };
}

function stepForChanges(
  hosts: readonly GroupHost[],
  changes: readonly ConfigurationChange[],
  isAlive: (number: number) => boolean,
): ReconfigurationStep {
  const onlyAddsLearners = changes.every(({ op }) => op === 'addLearner');
  if (onlyAddsLearners) return { type: 'changeConfiguration', mode: 'simple', changes };
  // A configuration without a live quorum could commit nothing until the missing hosts return.
  if (!hasMajority(voterNumbersOf(hosts), isAlive)) return { type: 'wait' };
  return { type: 'changeConfiguration', mode: 'enterJoint', changes };
}

function changesToMatchHosts(
  hosts: readonly GroupHost[],
  { configuration }: RaftStatus,
): readonly ConfigurationChange[] {
  const { voters, learners } = configuration;
  const roleById = new Map(
    hosts.filter(({ role }) => role !== 'none').map(({ number, role }) => [number, role]),
  );
  const changes: ConfigurationChange[] = [];
  for (const [id, role] of roleById) {
    if (role === 'voter' && !voters.has(id)) changes.push({ op: 'addVoter', id });
    if (role === 'learner' && !learners.has(id)) changes.push({ op: 'addLearner', id });
  }
  for (const id of [...voters, ...learners]) {
    if (!roleById.has(id)) changes.push({ op: 'remove', id });
  }
  return changes;
}

/**
 * The command that promotes a learner or cancels its promotion. Null if the learner has not caught
 * up, or if the new voters would lack a live quorum.
 */
function nextRoleChange(
  { host, number, replaces }: GroupHost,
  machine: OwnershipMachine,
  { peers, commitIndex }: RaftStatus,
  isAlive: (number: number) => boolean,
): HostCommand | null {
  const matchIndex = peers.find(({ id }) => id === number)?.matchIndex ?? 0;
  if (!isAlive(number) || matchIndex === 0 || matchIndex + PROMOTION_LAG_ENTRIES_MAX < commitIndex)
    return null;
  const isReplacedHostNeeded =
    replaces !== null && !replaces.isFenced && machine.isHostNeededByVm(replaces.host);
  if (isReplacedHostNeeded) return { type: 'setRole', host, role: 'none', replaces: null };
  const voters = voterNumbersOf(machine.hosts.list()).filter(
    (voter) => replaces === null || voter !== machine.hosts.hostNumberOf(replaces.host),
  );
  if (!hasMajority([...voters, number], isAlive)) return null;
  return { type: 'setRole', host, role: 'voter', replaces: null };
}

function voterNumbersOf(hosts: readonly GroupHost[]): readonly number[] {
  return hosts.filter(({ role }) => role === 'voter').map(({ number }) => number);
}
