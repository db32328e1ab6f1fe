/** When the voters may change, and when a voter may vote or leave. */
import { refusalOfProposal } from '../../../src/actors/era/proposals.ts';
import { decideDeparture } from '../../../src/protocols/consensus/departure.ts';
import {
  type Signer,
  signHandOver,
  verifyCertificate,
} from '../../../src/protocols/consensus/hand-over.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { decideReplicaStartVerdict } from '../../../src/protocols/ownership/start-verdict.ts';
import { nextReconfiguration } from '../../../src/protocols/raft/configuration/reconfiguration.ts';
import { type CoreFixture, type CoreRules, OWNER, SELF, THIRD } from './fixture.ts';

const COMMIT_INDEX = 1_000;

/** Makes the stage's three hosts the only voters, and leaves no learner. */
function reseat(fixture: CoreFixture): void {
  fixture.log.hosts.restrictVotersTo([SELF, OWNER, THIRD]);
}

interface Progress {
  readonly silent?: readonly string[];
  readonly matchIndex?: number;
  readonly configurationIndex?: number;
}

/** What `SELF` would do next as the leader of Raft's present configuration. */
function leaderOf({ log }: CoreFixture): (progress?: Progress) => string {
  const members = log.hosts.list().filter(({ role }) => role !== 'none');
  const idsOf = (wanted: string) =>
    new Set(members.flatMap(({ role, number }) => (role === wanted ? number : [])));
  const [voters, learners] = [idsOf('voter'), idsOf('learner')];
  const configuration = { voters, learners, votersOutgoing: new Set() };
  return ({ silent = [], matchIndex = COMMIT_INDEX, configurationIndex = 0 } = {}) => {
    const peers = members.map(({ host, number: id }) => ({
      id,
      matchIndex,
      lastContactUs: silent.includes(host) ? 0 : 2,
    }));
    const raft = {
      id: log.hosts.hostNumberOf(SELF),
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
    return step.type === 'propose' && step.command.type === 'setRole'
      ? step.command.role
      : step.type;
  };
}

export const VOTER_RULES: CoreRules = {
  'a-leader-keeps-a-live-quorum': (fresh) => {
    const fixture = fresh();
    const host = 'learner';
    reseat(fixture);
    fixture.accepts({ type: 'join', host });
    fixture.accepts({ type: 'setRole', host, role: 'learner', replaces: null });
    const next = leaderOf(fixture);
    const expect = (step: string, progress: Progress = {}): void =>
      fixture.expect(
        next(progress) === step,
        `with ${JSON.stringify(progress)}: ${next(progress)} instead of ${step}`,
      );
    expect('voter');
    expect('wait', { silent: [host] });
    expect('wait', { silent: [OWNER, THIRD] });
    expect('wait', { matchIndex: 1 });
    expect('wait', { configurationIndex: COMMIT_INDEX + 1 });
    fixture.accepts({ type: 'setRole', host, role: 'none', replaces: null });
    fixture.accepts({
      type: 'setRole',
      host,
      role: 'learner',
      replaces: { host: OWNER, isFenced: false },
    });
    expect('none');
    fixture.accepts({ type: 'dismiss', host: THIRD, isFenced: false });
    expect('enterJoint');
    expect('wait', { silent: [OWNER] });
  },
  'a-motion-keeps-a-live-quorum': (fresh) => {
    const fixture = fresh();
    const { log } = fixture;
    const more = ['fourth', 'fifth'];
    for (const host of more) fixture.accepts({ type: 'join', host });
    log.hosts.restrictVotersTo([SELF, OWNER, THIRD, ...more]);
    const mayRemove = (host: string, isFenced: boolean, ...silent: readonly string[]): boolean =>
      refusalOfProposal(
        { engine: 'pbft', adds: null, removes: { host, isFenced } },
        log,
        (each) => !silent.includes(each),
      ) === null;
    fixture.expect(
      mayRemove(THIRD, false) && mayRemove(OWNER, true, OWNER),
      'a sound removal is refused',
    );
    fixture.expect(!mayRemove(THIRD, false, ...more), 'the new voters would have no quorum');
    fixture.expect(!mayRemove(OWNER, false, OWNER), 'a host with a VM is removed');
    fixture.expect(!mayRemove(OWNER, true), 'a host that answers is removed as fenced');
    fixture.accepts(fixture.ran('/disk'));
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.expect(!mayRemove(OWNER, false), 'the host with the last disks is removed');
  },
  'a-new-era-needs-signatures': (fresh) => {
    const fixture = fresh();
    const voters = [SELF, OWNER, THIRD, 'fourth'];
    const { number: era } = fixture.log.eraVoting.era;
    const regime = {
      era,
      engine: 'pbft',
      voters,
      initialVoters: fixture.log.hosts.initialVoters,
    } as const;
    const voterKey = { group: '', publicKey: '', certificatePem: '', signature: '' };
    const signerOf = (nodeId: string): Signer => ({
      sign: () => ({ voterKey: { ...voterKey, nodeId }, signature: new Uint8Array() }),
      isValidSignature: (_, signature) => signature.voterKey.nodeId !== 'fourth',
    });
    const proves = (signers: readonly string[], change: object = {}): boolean => {
      const handOver = { ...regime, era: era + 1, signers, digest: '', stateBytes: 0, ...change };
      const signatures = signers.flatMap(
        (name) => signHandOver(handOver, signerOf(name)).signatures,
      );
      return (
        verifyCertificate(
          { handOver, statement: new Uint8Array(), signatures },
          regime,
          signerOf(SELF),
        ) !== null
      );
    };
    fixture.expect(proves(voters), "a quorum's signatures prove nothing");
    for (const last of ['fourth', 'stranger', OWNER])
      fixture.expect(
        !proves([SELF, OWNER, last]),
        `a forged, foreign or repeated signature counts: ${last}`,
      );
    fixture.expect(!proves([SELF], { isForced: true }), 'one host ends an era of PBFT');
    fixture.expect(!proves(voters, { era }), 'an old certificate counts');
    fixture.expect(
      !proves(voters, { initialVoters: ['stranger'] }),
      "another cluster's certificate counts",
    );
  },
  'a-vote-is-neither-lost-nor-forgotten': (fresh) => {
    const fixture = fresh();
    const removed = { isDismissed: true, vote: 'needed', leaderlessUs: 0 } as const;
    fixture.expect(
      decideDeparture(removed) === 'stay',
      'a removed voter leaves while it is needed',
    );
    fixture.expect(
      decideDeparture({ ...removed, leaderlessUs: 1e9 }) === 'giveUp',
      'an unconfirmed removal is final',
    );
    const { number: era } = fixture.log.eraVoting.era;
    const start = { bootCount: 2, nonce: buildStartNonce('own', 'second') };
    const own = { directoryId: 'own', bootCount: 2, history: [start] };
    const replicaIdentity = {
      number: 1,
      era,
      engine: 'raft',
      voters: [SELF, OWNER, THIRD],
    } as const;
    for (const [verdict, seen] of [
      ['vote', {}],
      ['vote', { bootCount: 3, number: 2 }],
      ['halt', { bootCount: 3 }],
      ['halt', { nonce: buildStartNonce('own', 'clone') }],
      ['halt', { bootCount: 1, nonce: buildStartNonce('emptied', '') }],
      ['abstain', { bootCount: 3, era: era + 1 }],
    ] as const) {
      const { type } = decideReplicaStartVerdict(own, replicaIdentity, [
        { peer: OWNER, start: { host: SELF, number: 1, era, ...start, ...seen } },
      ]);
      fixture.expect(type === verdict, `a peer that saw ${JSON.stringify(seen)} leads to ${type}`);
    }
  },
};
