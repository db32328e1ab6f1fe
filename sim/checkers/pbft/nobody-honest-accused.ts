import type { PbftChecker } from './facts.ts';

/**
 * Checks that restarts, lost links and other members' lies never get an honest member convicted.
 */
export const nobodyHonestAccused: PbftChecker = {
  name: 'nobody-honest-accused',
  convicted: ({ liars }, by, { accused, offence }) =>
    liars.has(accused) ? null : `member ${by} accuses honest member ${accused} of ${offence}`,
};
