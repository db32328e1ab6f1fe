/** A Raft configuration: the replicas and their roles. */
import type { Configuration, ReplicaId } from '../data.ts';

const NO_REPLICAS: ReadonlySet<ReplicaId> = new Set();

/** A configuration without voters or learners. */
export const EMPTY_CONFIGURATION: Configuration = {
  voters: NO_REPLICAS,
  votersOutgoing: NO_REPLICAS,
  learners: NO_REPLICAS,
  learnersNext: NO_REPLICAS,
  autoLeave: false,
};

/** A configuration with these voters and no learners. */
export function votersOnly(ids: Iterable<ReplicaId>): Configuration {
  return { ...EMPTY_CONFIGURATION, voters: new Set(ids) };
}

/** True while decisions need a majority of both the old and the new voters. */
export function isJoint(configuration: Configuration): boolean {
  return configuration.votersOutgoing.size > 0;
}

export function isVoter(configuration: Configuration, id: ReplicaId): boolean {
  return configuration.voters.has(id) || configuration.votersOutgoing.has(id);
}

/** The sets of which a quorum needs a majority each: two in a joint configuration, else one or none. */
export function voterSetsOf({
  voters,
  votersOutgoing,
}: Configuration): readonly (readonly ReplicaId[])[] {
  return [[...voters], [...votersOutgoing]].filter((ids) => ids.length > 0);
}

/** The inverse of `voterSetsOf`, without learners. */
export function configurationOfVoterSets([
  voters = [],
  outgoing = [],
]: readonly (readonly ReplicaId[])[]): Configuration {
  return { ...votersOnly(voters), votersOutgoing: new Set(outgoing) };
}

/** Every replica that the leader replicates to, sorted by id for determinism. */
export function membersOf(configuration: Configuration): readonly ReplicaId[] {
  const { voters, votersOutgoing, learners, learnersNext } = configuration;
  const all = new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext]);
  return [...all].sort((a, b) => a - b);
}
