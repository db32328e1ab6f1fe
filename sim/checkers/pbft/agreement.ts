import { faultyMax } from '../../../src/protocols/consensus/quorum.ts';
import { isBearable, otherRun, type PbftChecker } from './facts.ts';

/** Honest members run the same batch at the same place, while no more lie than may. */
export const agreement: PbftChecker = {
  name: 'agreement',
  executed: (facts, by, certificate) => {
    const { length } = certificate.signatures;
    // Two such sets of signers need not share an honest member.
    if (2 * length - facts.members <= faultyMax(facts.members))
      return `member ${by} ran a batch on the word of ${length} of ${facts.members}`;
    const other = isBearable(facts) ? otherRun(facts, certificate) : null;
    if (other === null) return null;
    const { sequence, view } = certificate.vote;
    return `member ${by} ran another batch at ${sequence} in view ${view} than was run in view ${other.vote.view}`;
  },
};
