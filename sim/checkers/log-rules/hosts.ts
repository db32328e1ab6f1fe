/** The log's rules on its hosts and voters. */

import type { EngineName } from '../../../src/ports/ownership/types.ts';
import { PBFT_MEMBERS_MIN, pbftQuorumOf } from '../../../src/protocols/consensus/quorum.ts';
import { buildStartNonce, directoryIdOf } from '../../../src/protocols/ownership/start-nonce.ts';
import { BYSTANDER, type LogRules, NEWCOMER } from './fixture.ts';

const DISMISS = { type: 'dismiss', host: NEWCOMER, isFenced: false } as const;
const SET_ROLE_COMMAND = { type: 'setRole', host: NEWCOMER, replaces: null } as const;

export const HOST_RULES: LogRules = {
  'a-host-with-a-process-stays': (fixture) => {
    const commit = fixture.switchOver();
    fixture.refuses(DISMISS);
    fixture.accepts(commit);
    fixture.refuses(DISMISS);
    // Its frozen copy is the last one until the VM has run at its destination.
    fixture.accepts(fixture.switchOver(fixture.prepare(BYSTANDER)));
    fixture.refuses(DISMISS);
  },
  'a-host-with-the-last-disks-stays': (fixture) => {
    fixture.accepts(fixture.switchOver({ ...fixture.prepare(), copiesDisks: true }));
    const report = fixture.ran('/copy');
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.refuses(DISMISS);
    fixture.accepts(report);
    fixture.refuses(DISMISS);
  },
  'a-removed-host-gets-nothing': (fixture) => {
    const { hosts } = fixture.log;
    const numbers = hosts.list().map(({ number }) => number);
    const claim = fixture.attestedClaim();
    fixture.accepts(DISMISS);
    fixture.refuses(claim);
    fixture.refuses(fixture.prepare());
    fixture.refuses({ ...SET_ROLE_COMMAND, role: 'learner' });
    fixture.accepts({ type: 'join', host: NEWCOMER });
    fixture.expect(
      !numbers.includes(hosts.hostNumberOf(NEWCOMER) ?? 0),
      "a host's number is reused",
    );
  },
  'voters-change-in-order': (fixture) => {
    fixture.refuses({ ...SET_ROLE_COMMAND, role: 'voter' });
    for (const role of ['learner', 'voter'] as const)
      fixture.accepts({ ...SET_ROLE_COMMAND, role });
    fixture.refuses({ ...SET_ROLE_COMMAND, role: 'none' });
    fixture.accepts({ type: 'join', host: NEWCOMER });
    fixture.expect(
      fixture.log.hosts.voters().includes(NEWCOMER),
      'a repeated join costs a voter its vote',
    );
    for (const host of fixture.log.hosts.voters())
      if (host !== NEWCOMER) fixture.accepts({ ...DISMISS, host, isFenced: true });
    fixture.refuses(DISMISS);
  },
  'a-replacement-takes-the-vote': (fixture) => {
    for (const role of ['learner', 'voter'] as const)
      fixture.accepts({ ...SET_ROLE_COMMAND, role });
    const successor = {
      ...SET_ROLE_COMMAND,
      host: BYSTANDER,
      replaces: { host: NEWCOMER, isFenced: false },
    };
    fixture.refuses({
      ...successor,
      role: 'learner',
      replaces: { host: 'stranger', isFenced: true },
    });
    fixture.accepts({ ...successor, role: 'learner' });
    const commit = fixture.switchOver();
    fixture.refuses({ ...successor, role: 'voter' });
    fixture.accepts({ ...commit, type: 'abort', reason: '' });
    fixture.accepts({ ...successor, role: 'voter' });
    fixture.expect(!fixture.log.hosts.has(NEWCOMER), 'a voter and its replacement both vote');
  },
  'only-a-sound-motion-counts': (fixture) => {
    const { eraVoting, hosts } = fixture.log;
    hosts.restrictVotersTo(hosts.voters());
    const [host = ''] = hosts.voters();
    const consentTo = (engine: EngineName, removed: string | null = null) => {
      const removes = removed === null ? null : { host: removed, isFenced: false };
      const names = hosts
        .list()
        .flatMap((each) => (engine === 'raft' || each.host === removed ? [] : each.host));
      const voterKeys = names.map((nodeId) => ({
        nodeId,
        group: '',
        publicKey: '',
        certificatePem: '',
        signature: '',
      }));
      const proposal = { engine, voterKeys, adds: null, removes };
      return {
        type: 'consent',
        era: eraVoting.era.number,
        host,
        proposal,
        atMs: 0,
        why: '',
      } as const;
    };
    const other = fixture.isPbft ? 'raft' : 'pbft';
    fixture.refuses(consentTo(eraVoting.era.engine));
    fixture.refuses(consentTo(other, BYSTANDER));
    const commit = fixture.switchOver();
    fixture.refuses(consentTo('pbft', NEWCOMER));
    fixture.accepts({ ...commit, type: 'abort', reason: '' });
    fixture.accepts({ ...SET_ROLE_COMMAND, role: 'learner' });
    fixture.refuses(consentTo(other));
    fixture.accepts({ ...SET_ROLE_COMMAND, role: 'none' });
    if (!fixture.isPbft) {
      if (hosts.voters().length < PBFT_MEMBERS_MIN) fixture.refuses(consentTo(other));
      return;
    }
    const [first = '', ...rest] = hosts.voters().slice(0, pbftQuorumOf(hosts.voters().length));
    for (const each of hosts.voters())
      fixture.accepts({ type: 'withdraw', era: eraVoting.era.number, host: each });
    fixture.accepts({ ...consentTo('pbft', BYSTANDER), host: first });
    for (const each of rest) fixture.accepts({ ...consentTo('pbft', NEWCOMER), host: each });
    fixture.expect(
      eraVoting.passedProposal === null,
      'votes for different motions are counted together',
    );
  },
  'no-cloned-directories': (fixture) => {
    const { host } = fixture.run;
    const boot = fixture.log.lastBootOf(host);
    if (boot === null) return;
    const { bootCount } = boot;
    const nonce = buildStartNonce(directoryIdOf(boot.nonce) ?? '', 'clone');
    fixture.refuses({ type: 'begin', host, bootCount, nonce });
    fixture.refuses({
      type: 'begin',
      host,
      bootCount: bootCount + 1,
      nonce: buildStartNonce('emptied', ''),
    });
  },
  'only-a-quorum-leaves-pbft': (fixture) => {
    if (!fixture.isPbft) return;
    const { eraVoting, hosts } = fixture.log;
    const era = eraVoting.era.number;
    const voters = hosts.voters();
    for (const host of voters) fixture.accepts({ type: 'withdraw', era, host });
    const proposal = { engine: 'raft', voterKeys: [], adds: null, removes: null } as const;
    const consent = { type: 'consent', era, proposal, atMs: 0, why: '' } as const;
    const [host = '', ...others] = voters.slice(0, pbftQuorumOf(voters.length));
    for (const other of [...others, ...others]) fixture.accepts({ ...consent, host: other });
    fixture.refuses({ ...consent, host: NEWCOMER });
    fixture.accepts({ ...consent, host, era: era - 1 });
    fixture.expect(eraVoting.passedProposal === null, 'an era ends without a quorum');
    fixture.accepts({ ...consent, host });
    fixture.refuses(fixture.prepare());
  },
};
