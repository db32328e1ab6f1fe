import { weakQuorumOf } from '../../../src/protocols/consensus/quorum.ts';
import { findFaultyReplicas } from '../../../src/protocols/pbft/evidence/forensics.ts';
import { courtOf } from './court.ts';
import { otherRun, type PbftChecker } from './facts.ts';

/**
 * Checks that if honest members disagree, their evidence convicts at least f + 1 members and no
 * honest one.
 */
export const enoughCulprits: PbftChecker = {
  name: 'enough-culprits',
  executed: (facts, _by, certificate) => {
    const other = otherRun(facts, certificate);
    if (other === null) return null;
    const { members, liars, newViews } = facts;
    const convictions = findFaultyReplicas(courtOf(members), certificate, other, [...newViews]);
    const guilty = new Set(convictions.map(({ accused }) => accused));
    const convictedHonestMember = [...guilty].find((member) => !liars.has(member));
    if (convictedHonestMember !== undefined)
      return `honest member ${convictedHonestMember} is found guilty of a fork`;
    const least = weakQuorumOf(members);
    if (guilty.size >= least) return null;
    return `a fork at ${certificate.vote.sequence} convicts ${guilty.size} members, not ${least}`;
  },
};
