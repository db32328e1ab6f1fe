/** Other systems' bugs in Byzantine fault-tolerant consensus. */
import type { Bug } from './bug.ts';

export const pbftBugs: readonly Bug[] = [
  {
    id: 'second-proposal-accepted',
    story:
      'A backup stays with its primary and accepts another proposal for a place where it accepted one already, so that it votes for two batches and a primary that lies has its way.',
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
    checkers: ['views', 'agreement', 'enough-culprits'],
  },
  {
    id: 'quorum-of-two-f-plus-one',
    story:
      'A quorum is 2f + 1 members, however many there are: of six, three can agree on one thing and the other three on another.',
    source: 'https://github.com/hyperledger-labs/SmartBFT',
    scenario: 'byzantine',
    checkers: ['views', 'agreement', 'enough-culprits', 'nobody-honest-accused', 'linearizability'],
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
    checkers: ['promises-kept', 'nobody-honest-accused', 'agreement'],
  },
  {
    id: 'commit-locks-the-view',
    story:
      'Who sent a COMMIT stays in its view for it, while the others have left: honest members wait for each other in different views.',
    source: 'https://github.com/neo-project/neo-modules/issues/792',
    scenario: 'byzantine',
    checkers: ['patience', 'progress'],
  },
  {
    id: 'certificate-counts-entries',
    story:
      'A certificate counts its entries and not its signers, so one liar that signs again and again is a quorum.',
    source: 'https://github.com/hyperledger-archives/fabric',
    scenario: 'byzantine',
    checkers: ['agreement', 'enough-culprits', 'linearizability'],
  },
  {
    id: 'primary-prepares-too',
    story:
      "A primary's PREPARE counts beside its proposal, so a lying primary stands for two members of a quorum.",
    source: 'https://github.com/heidihoward/pbft-tlaplus',
    scenario: 'byzantine',
    checkers: ['nobody-honest-accused', 'agreement', 'progress'],
  },
  {
    id: 'view-change-counted-twice',
    story: 'A NEW-VIEW that repeats one VIEW-CHANGE passes as the word of a quorum.',
    source: 'https://github.com/hyperledger-archives/fabric',
    scenario: 'byzantine',
    checkers: ['views', 'patience', 'progress'],
  },
  {
    id: 'new-view-without-proof',
    story: 'A NEW-VIEW is believed from anybody, whatever VIEW-CHANGEs it holds.',
    source: 'https://github.com/johnhenry/raijin/issues/7',
    scenario: 'byzantine',
    checkers: ['views', 'patience', 'progress'],
  },
  {
    id: 'low-mark-of-matching-subset',
    story:
      'A new view takes its low mark only from VIEW-CHANGEs that match, not from all of them, and orders places again that are long closed.',
    source: 'https://github.com/hyperledger-archives/fabric/issues/1111',
    scenario: 'byzantine',
    checkers: ['views', 'progress', 'agreement'],
  },
  {
    id: 'idle-primary-replaced',
    story:
      'The time-out of a request runs on after the answer, so a group under light load changes its view again and again.',
    source: 'https://github.com/hyperledger-archives/fabric/issues/917',
    scenario: 'byzantine',
    checkers: ['patience'],
  },
  {
    id: 'view-timed-from-first-change',
    story:
      'The time for a new view runs from the first VIEW-CHANGE and not from a quorum, so a member that is cut off runs ahead through the views.',
    source: 'https://github.com/hyperledger-archives/sawtooth-pbft/issues/133',
    scenario: 'byzantine',
    checkers: ['patience'],
  },
  {
    id: 'new-view-said-twice',
    story: 'A primary founds its view again with every further VIEW-CHANGE.',
    source: 'https://github.com/hyperledger-archives/sawtooth-pbft/issues/98',
    scenario: 'byzantine',
    checkers: ['views'],
  },
  {
    id: 'constant-view-timeout',
    story: 'Every view gets the same time, so a group on a slower network never finishes one.',
    source: 'https://github.com/nimiq/core-rs-albatross/issues/53',
    scenario: 'byzantine',
    checkers: ['patience'],
  },
  {
    id: 'decision-awaits-aborted-view',
    story:
      'A decision that comes while its view is given up waits for the next view, and the next view for the decision.',
    source: 'https://github.com/hyperledger-labs/SmartBFT/issues/622',
    scenario: 'byzantine',
    checkers: ['progress'],
  },
  {
    id: 'later-view-ignored',
    story:
      'A member ignores what comes from a later view than its own, and complains instead of catching up.',
    source: 'https://github.com/hyperledger-labs/SmartBFT/issues/369',
    scenario: 'byzantine',
    checkers: ['catching-up', 'progress'],
  },
  {
    id: 'view-taken-from-last-reply',
    story:
      'After a state transfer a member takes the view from the host that answered last, and compares it with nobody.',
    source: 'https://github.com/bft-smart/library/issues/62',
    scenario: 'byzantine',
    checkers: ['views', 'patience', 'progress', 'promises-kept'],
  },
  {
    id: 'restarted-members-await-each-other',
    story:
      'A member that starts again needs an answer of every other, which only running members give, so two of four that restart at once never resume.',
    source: 'https://github.com/bft-smart/fabric-orderingservice/issues/7',
    scenario: 'byzantine',
    checkers: ['progress'],
  },
  {
    id: 'endless-views-unreported',
    story: 'View after view runs nothing, and no member says so.',
    source: 'https://github.com/cometbft/cometbft/issues/1172',
    scenario: 'byzantine',
    checkers: ['patience'],
  },
];
