/** Exhibits of groups whose hosts do not trust each other. */
import type { Bug } from './bug.ts';

export const pbftBugs: readonly Bug[] = [
  {
    id: 'second-proposal-accepted',
    story:
      'A backup accepts another proposal for a place where it accepted one already, so that it votes for two batches and a primary that lies has its way.',
    source: 'https://github.com/joaomlneto/byzzbench',
    scenario: 'byzantine',
    checkers: ['nobody-honest-accused', 'agreement', 'enough-culprits', 'progress', 'uncaught'],
  },
  {
    id: 'new-view-takes-any-certificate',
    story:
      'A new view proposes again what some older view had prepared at a place, not what the newest one had: what was committed since is overruled.',
    source: 'https://github.com/heidihoward/pbft-tlaplus',
    scenario: 'byzantine',
    checkers: ['agreement', 'enough-culprits', 'nobody-honest-accused', 'progress', 'uncaught'],
  },
  {
    id: 'quorum-of-two-f-plus-one',
    story:
      'A quorum is 2f + 1 members, however many there are: of six, three can agree on one thing and the other three on another.',
    source: 'https://github.com/hyperledger-labs/SmartBFT',
    scenario: 'byzantine',
    checkers: ['agreement', 'enough-culprits', 'nobody-honest-accused', 'linearizability'],
  },
  {
    id: 'view-change-said-once',
    story:
      'A member says once that it leaves the view. Whoever was cut off just then never hears of it, and the group stands for ever.',
    source: 'https://github.com/hyperledger-archives/fabric/issues/1917',
    scenario: 'byzantine',
    checkers: ['progress'],
  },
  {
    id: 'vote-forgotten-by-member',
    story:
      'A member that starts again does not know what it voted for, votes for something else at the same place, and is a liar by its own signatures.',
    source: 'https://github.com/tendermint/tendermint/issues/5804',
    scenario: 'byzantine',
    checkers: ['nobody-honest-accused', 'agreement'],
  },
  {
    id: 'commit-locks-the-view',
    story:
      'Who sent a COMMIT stays in its view for it, while the others have left: honest members wait for each other in different views.',
    source: 'https://github.com/neo-project/neo-modules/issues/792',
    scenario: 'byzantine',
    checkers: ['progress'],
  },
  {
    id: 'certificate-counts-entries',
    story:
      'A certificate counts its entries and not its signers, so one liar that signs again and again is a quorum.',
    source: 'https://github.com/hyperledger-archives/fabric',
    scenario: 'byzantine',
    checkers: ['agreement', 'enough-culprits', 'linearizability'],
  },
];
