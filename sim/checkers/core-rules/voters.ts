/** When the voters may change, and when a voter may vote or leave. */
import { refusalOf } from '../../../src/actors/era/motions.ts';
import { departure } from '../../../src/protocols/consensus/departure.ts';
import {
  provenPart,
  type Signer,
  signHandOver,
} from '../../../src/protocols/consensus/hand-over.ts';
import { startVerdict } from '../../../src/protocols/consensus/start-verdict.ts';
import { nonceOf } from '../../../src/protocols/ownership/upgrade.ts';
import { nextReconfiguration } from '../../../src/protocols/raft/configuration/reconfiguration.ts';
import { type CoreRules, OWNER, SELF, type Stage, THIRD } from './stage.ts';

const COMMIT_INDEX = 1_000;

/** Makes the stage's three hosts the only members with a seat, and all of them voters. */
function reseat(stage: Stage): void {
  stage.log.hosts.keepVoters([SELF, OWNER, THIRD]);
}

interface Progress {
  readonly silent?: readonly string[];
  readonly matchIndex?: number;
  readonly configurationIndex?: number;
}

/** What `SELF` would do next as the leader of Raft's present configuration. */
function leaderOf({ log }: Stage): (progress?: Progress) => string {
  const members = log.hosts.list().filter(({ seat }) => seat !== 'none');
  const idsOf = (wanted: string) =>
    new Set(members.flatMap(({ seat, number }) => (seat === wanted ? number : [])));
  const [voters, learners] = [idsOf('voter'), idsOf('learner')];
  const configuration = { voters, learners, votersOutgoing: new Set() };
  return ({ silent = [], matchIndex = COMMIT_INDEX, configurationIndex = 0 } = {}) => {
    const peers = members.map(({ host, number: id }) => ({
      id,
      matchIndex,
      lastContactUs: silent.includes(host) ? 0 : 2,
    }));
    const raft = {
      id: log.hosts.numberOf(SELF),
      configuration,
      configurationIndex,
      commitIndex: COMMIT_INDEX,
      peers,
    };
    const step = nextReconfiguration(
      log,
      raft as unknown as Parameters<typeof nextReconfiguration>[1],
      1,
    );
    if (step.type === 'changeConfiguration') return step.mode;
    return step.type === 'propose' && step.command.type === 'seat' ? step.command.seat : step.type;
  };
}

export const VOTER_RULES: CoreRules = {
  'a-leader-keeps-a-live-quorum': (fresh) => {
    const stage = fresh();
    const host = 'learner';
    reseat(stage);
    stage.accepts({ type: 'join', host });
    stage.accepts({ type: 'seat', host, seat: 'learner', replaces: null });
    const next = leaderOf(stage);
    const expect = (step: string, progress: Progress = {}): void =>
      stage.expect(
        next(progress) === step,
        `with ${JSON.stringify(progress)}: ${next(progress)} instead of ${step}`,
      );
    expect('voter');
    expect('wait', { silent: [host] });
    expect('wait', { silent: [OWNER, THIRD] });
    expect('wait', { matchIndex: 1 });
    expect('wait', { configurationIndex: COMMIT_INDEX + 1 });
    stage.accepts({ type: 'seat', host, seat: 'none', replaces: null });
    stage.accepts({
      type: 'seat',
      host,
      seat: 'learner',
      replaces: { host: OWNER, isFenced: false },
    });
    expect('none');
    stage.accepts({ type: 'dismiss', host: THIRD, isFenced: false });
    expect('enterJoint');
    expect('wait', { silent: [OWNER] });
  },
  'a-motion-keeps-a-live-quorum': (fresh) => {
    const stage = fresh();
    const { log } = stage;
    const more = ['fourth', 'fifth'];
    for (const host of more) stage.accepts({ type: 'join', host });
    log.hosts.keepVoters([SELF, OWNER, THIRD, ...more]);
    const mayRemove = (host: string, isFenced: boolean, ...silent: readonly string[]): boolean =>
      refusalOf(
        { engine: 'pbft', adds: null, removes: { host, isFenced } },
        log,
        (each) => !silent.includes(each),
      ) === null;
    stage.expect(
      mayRemove(THIRD, false) && mayRemove(OWNER, true, OWNER),
      'a sound removal is refused',
    );
    stage.expect(!mayRemove(THIRD, false, ...more), 'the new voters would have no quorum');
    stage.expect(!mayRemove(OWNER, false, OWNER), 'a host with a VM is removed');
    stage.expect(!mayRemove(OWNER, true), 'a host that answers is removed as fenced');
    stage.accepts(stage.ran('/disk'));
    stage.accepts({ type: 'unregister', ...stage.run });
    stage.expect(!mayRemove(OWNER, false), 'the host with the last disks is removed');
  },
  'a-new-era-needs-signatures': (fresh) => {
    const stage = fresh();
    const voters = [SELF, OWNER, THIRD, 'fourth'];
    const { number: era } = stage.log.charter.era;
    const regime = {
      era,
      engine: 'pbft',
      voters,
      initialVoters: stage.log.hosts.initialVoters,
    } as const;
    const voterKey = { group: '', publicKey: '', certificatePem: '', signature: '' };
    const signerOf = (nodeId: string): Signer => ({
      sign: () => ({ voterKey: { ...voterKey, nodeId }, signature: new Uint8Array() }),
      isSigned: (_, signature) => signature.voterKey.nodeId !== 'fourth',
    });
    const proves = (signers: readonly string[], change: object = {}): boolean => {
      const handOver = { ...regime, era: era + 1, signers, digest: '', stateBytes: 0, ...change };
      const signatures = signers.flatMap(
        (name) => signHandOver(handOver, signerOf(name)).signatures,
      );
      return (
        provenPart(
          { handOver, statement: new Uint8Array(), signatures },
          regime,
          signerOf(SELF),
        ) !== null
      );
    };
    stage.expect(proves(voters), "a quorum's signatures prove nothing");
    for (const last of ['fourth', 'stranger', OWNER])
      stage.expect(
        !proves([SELF, OWNER, last]),
        `a forged, foreign or repeated signature counts: ${last}`,
      );
    stage.expect(!proves([SELF], { isForced: true }), 'one host ends an era of PBFT');
    stage.expect(!proves(voters, { era }), 'an old certificate counts');
    stage.expect(
      !proves(voters, { initialVoters: ['stranger'] }),
      "another cluster's certificate counts",
    );
  },
  'a-vote-is-neither-lost-nor-forgotten': (fresh) => {
    const stage = fresh();
    const removed = { isDismissed: true, vote: 'needed', leaderlessUs: 0 } as const;
    stage.expect(departure(removed) === 'stay', 'a removed voter leaves while it is needed');
    stage.expect(
      departure({ ...removed, leaderlessUs: 1e9 }) === 'giveUp',
      'an unconfirmed removal is final',
    );
    const { number: era } = stage.log.charter.era;
    const start = { bootCount: 2, nonce: nonceOf('own', 'second') };
    const own = { directoryId: 'own', bootCount: 2, history: [start] };
    const seat = { number: 1, era, engine: 'raft', voters: [SELF, OWNER, THIRD] } as const;
    for (const [verdict, seen] of [
      ['vote', {}],
      ['vote', { bootCount: 3, number: 2 }],
      ['halt', { bootCount: 3 }],
      ['halt', { nonce: nonceOf('own', 'clone') }],
      ['halt', { bootCount: 1, nonce: nonceOf('emptied', '') }],
      ['abstain', { bootCount: 3, era: era + 1 }],
    ] as const) {
      const { type } = startVerdict(own, seat, [
        { peer: OWNER, start: { host: SELF, number: 1, era, ...start, ...seen } },
      ]);
      stage.expect(type === verdict, `a peer that saw ${JSON.stringify(seen)} leads to ${type}`);
    }
  },
};
