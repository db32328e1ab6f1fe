/** The log's rules on its hosts and voters. */

import type { EngineName } from '../../../src/ports/ownership/types.ts';
import { MEMBERS_MIN, quorumOf } from '../../../src/protocols/consensus/quorum.ts';
import { directoryIdOf, nonceOf } from '../../../src/protocols/ownership/upgrade.ts';
import { BYSTANDER, type LogRules, NEWCOMER } from './trial.ts';

const DISMISS = { type: 'dismiss', host: NEWCOMER, isFenced: false } as const;
const SEAT = { type: 'seat', host: NEWCOMER, replaces: null } as const;

export const HOST_RULES: LogRules = {
  'a-host-with-a-process-stays': (trial) => {
    const commit = trial.switchOver();
    trial.refuses(DISMISS);
    trial.accepts(commit);
    trial.refuses(DISMISS);
    // Its frozen copy is the last one until the VM has run at its destination.
    trial.accepts(trial.switchOver(trial.prepare(BYSTANDER)));
    trial.refuses(DISMISS);
  },
  'a-host-with-the-last-disks-stays': (trial) => {
    trial.accepts(trial.switchOver({ ...trial.prepare(), copiesDisks: true }));
    const report = trial.ran('/copy');
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.refuses(DISMISS);
    trial.accepts(report);
    trial.refuses(DISMISS);
  },
  'a-removed-host-gets-nothing': (trial) => {
    const { hosts } = trial.log;
    const numbers = hosts.list().map(({ number }) => number);
    const claim = trial.vouchedClaim();
    trial.accepts(DISMISS);
    trial.refuses(claim);
    trial.refuses(trial.prepare());
    trial.refuses({ ...SEAT, seat: 'learner' });
    trial.accepts({ type: 'join', host: NEWCOMER });
    trial.expect(!numbers.includes(hosts.numberOf(NEWCOMER) ?? 0), "a host's number is reused");
  },
  'voters-change-in-order': (trial) => {
    trial.refuses({ ...SEAT, seat: 'voter' });
    for (const seat of ['learner', 'voter'] as const) trial.accepts({ ...SEAT, seat });
    trial.refuses({ ...SEAT, seat: 'none' });
    trial.accepts({ type: 'join', host: NEWCOMER });
    trial.expect(
      trial.log.hosts.voters().includes(NEWCOMER),
      'a repeated join costs a voter its vote',
    );
    for (const host of trial.log.hosts.voters())
      if (host !== NEWCOMER) trial.accepts({ ...DISMISS, host, isFenced: true });
    trial.refuses(DISMISS);
  },
  'a-replacement-takes-the-vote': (trial) => {
    for (const seat of ['learner', 'voter'] as const) trial.accepts({ ...SEAT, seat });
    const successor = { ...SEAT, host: BYSTANDER, replaces: { host: NEWCOMER, isFenced: false } };
    trial.refuses({
      ...successor,
      seat: 'learner',
      replaces: { host: 'stranger', isFenced: true },
    });
    trial.accepts({ ...successor, seat: 'learner' });
    const commit = trial.switchOver();
    trial.refuses({ ...successor, seat: 'voter' });
    trial.accepts({ ...commit, type: 'abort', reason: '' });
    trial.accepts({ ...successor, seat: 'voter' });
    trial.expect(!trial.log.hosts.has(NEWCOMER), 'a voter and its replacement both vote');
  },
  'only-a-sound-motion-counts': (trial) => {
    const { charter, hosts } = trial.log;
    hosts.keepVoters(hosts.voters());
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
      const motion = { engine, voterKeys, adds: null, removes };
      return { type: 'consent', era: charter.era.number, host, motion, atMs: 0, why: '' } as const;
    };
    const other = trial.isPbft ? 'raft' : 'pbft';
    trial.refuses(consentTo(charter.era.engine));
    trial.refuses(consentTo(other, BYSTANDER));
    const commit = trial.switchOver();
    trial.refuses(consentTo('pbft', NEWCOMER));
    trial.accepts({ ...commit, type: 'abort', reason: '' });
    trial.accepts({ ...SEAT, seat: 'learner' });
    trial.refuses(consentTo(other));
    trial.accepts({ ...SEAT, seat: 'none' });
    if (!trial.isPbft) {
      if (hosts.voters().length < MEMBERS_MIN) trial.refuses(consentTo(other));
      return;
    }
    const [first = '', ...rest] = hosts.voters().slice(0, quorumOf(hosts.voters().length));
    for (const each of hosts.voters())
      trial.accepts({ type: 'withdraw', era: charter.era.number, host: each });
    trial.accepts({ ...consentTo('pbft', BYSTANDER), host: first });
    for (const each of rest) trial.accepts({ ...consentTo('pbft', NEWCOMER), host: each });
    trial.expect(charter.carried === null, 'votes for different motions are counted together');
  },
  'no-cloned-directories': (trial) => {
    const { host } = trial.run;
    const boot = trial.log.bootOf(host);
    if (boot === null) return;
    const { bootCount } = boot;
    const nonce = nonceOf(directoryIdOf(boot.nonce) ?? '', 'clone');
    trial.refuses({ type: 'begin', host, bootCount, nonce });
    trial.refuses({ type: 'begin', host, bootCount: bootCount + 1, nonce: nonceOf('emptied', '') });
  },
  'only-a-quorum-leaves-pbft': (trial) => {
    if (!trial.isPbft) return;
    const { charter, hosts } = trial.log;
    const era = charter.era.number;
    const voters = hosts.voters();
    for (const host of voters) trial.accepts({ type: 'withdraw', era, host });
    const motion = { engine: 'raft', voterKeys: [], adds: null, removes: null } as const;
    const consent = { type: 'consent', era, motion, atMs: 0, why: '' } as const;
    const [host = '', ...others] = voters.slice(0, quorumOf(voters.length));
    for (const other of [...others, ...others]) trial.accepts({ ...consent, host: other });
    trial.refuses({ ...consent, host: NEWCOMER });
    trial.accepts({ ...consent, host, era: era - 1 });
    trial.expect(charter.carried === null, 'an era ends without a quorum');
    trial.accepts({ ...consent, host });
    trial.refuses(trial.prepare());
  },
};
