import { faultyReplicasMax } from '../../../src/protocols/consensus/quorum.ts';
import { isWithinFaultBound, otherRun, type PbftChecker } from './facts.ts';

/**
 * Checks that honest members execute the same batch at each sequence number, as long as at most f
 * members are faulty.
 */
export const agreement: PbftChecker = {
  name: 'agreement',
  executed: (facts, by, certificate) => {
    const { length } = certificate.signatures;
    // Too few signers: two sets of this size need not share an honest member.
    if (2 * length - facts.members <= faultyReplicasMax(facts.members))
      return `member ${by} ran a batch on the word of ${length} of ${facts.members}`;
    const other = isWithinFaultBound(facts) ? otherRun(facts, certificate) : null;
    if (other === null) return null;
    const { sequence, view } = certificate.vote;
    return `member ${by} ran another batch at ${sequence} in view ${view} than was run in view ${other.vote.view}`;
  },
};
