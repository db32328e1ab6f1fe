/** The log's rules on who owns a VM. */
import { AuthorCheck } from '../../../src/protocols/consensus/author-check.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { BYSTANDER, type LogRules, NEWCOMER } from './trial.ts';

export const OWNER_RULES: LogRules = {
  'only-the-owner': (trial) => {
    const stranger = { ...trial.run, host: BYSTANDER };
    trial.refuses({ type: 'register', ...stranger });
    trial.refuses({ ...trial.prepare(), from: BYSTANDER });
    trial.refuses({ ...trial.ran('/a'), ...stranger });
    trial.refuses({ type: 'abort', ...stranger, migrationId: 'unprepared', reason: '' });
    trial.refuses(trial.prepare(trial.run.host));
    trial.refuses({ type: 'claim', ...trial.run, operator: 'ada' });
    trial.refuses({ type: 'unregister', ...stranger });
  },
  'only-the-current-epoch': (trial) => {
    const late = { ...trial.run, epoch: trial.run.epoch - 1 };
    const { epoch } = late;
    const [host = ''] = trial.log.hosts.voters();
    trial.refuses({ ...trial.prepare(), epoch });
    trial.refuses({ ...trial.ran('/a'), epoch });
    trial.refuses({ type: 'vouch', ...late, host, inFavourOf: NEWCOMER });
    trial.refuses({ ...trial.vouchedClaim(), epoch });
    const commit = trial.switchOver();
    trial.refuses({ ...commit, epoch });
    trial.refuses({ ...commit, type: 'abort', reason: '', epoch });
    trial.accepts({ ...commit, type: 'abort', reason: '' });
    trial.refuses({ type: 'unregister', ...late });
  },
  'epochs-rise': (trial) => {
    const { vm, epoch } = trial.run;
    trial.accepts(trial.vouchedClaim());
    trial.accepts(trial.switchOver(trial.prepare(BYSTANDER)));
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.accepts({ type: 'register', vm, host: NEWCOMER });
    trial.expect(trial.run.epoch >= epoch + 3, 'a new owner got an old epoch');
  },
  'one-migration': (trial) => {
    const commit = trial.switchOver();
    trial.refuses({ ...trial.prepare(), migrationId: 'second' });
    trial.refuses(trial.prepare(BYSTANDER));
    for (const wrong of [{ migrationId: 'second' }, { host: BYSTANDER }]) {
      trial.refuses({ ...commit, ...wrong });
      trial.refuses({ ...commit, ...wrong, type: 'abort', reason: '' });
    }
    trial.refuses({ type: 'unregister', ...trial.run });
  },
  'an-abort-is-final': (trial) => {
    const commit = trial.switchOver();
    trial.accepts({ ...commit, type: 'abort', reason: '' });
    trial.refuses(trial.prepare());
    trial.refuses(commit);
    trial.accepts({ type: 'abort', ...trial.run, migrationId: 'overtaken', reason: '' });
    trial.refuses({ ...trial.prepare(), migrationId: 'overtaken' });
  },
  'a-commit-is-final': (trial) => {
    const commit = trial.switchOver();
    for (const repeated of [commit, commit]) trial.accepts(repeated);
    trial.refuses({ ...commit, type: 'abort', reason: '' });
    trial.refuses({ ...commit, ...trial.run, type: 'abort', reason: '' });
    trial.refuses({ ...commit, host: BYSTANDER });
  },
  'a-claim-ends-a-migration': (trial) => {
    const { vm, host } = trial.run;
    const commit = trial.switchOver(trial.prepare(BYSTANDER));
    const claim = trial.vouchedClaim();
    trial.accepts(claim);
    // Under PBFT the first has used up the voters' word.
    if (!trial.isPbft) trial.accepts(claim);
    trial.refuses({ ...claim, host: BYSTANDER });
    trial.refuses({ ...commit, epoch: trial.run.epoch });
    trial.expect(trial.log.histories.get(vm)?.claimedFrom === host, 'the dead host is forgotten');
  },
  'a-stop-outranks-a-failover': (trial) => {
    const stop = { type: 'ended', ...trial.run, ending: 'stopped', bootId: null } as const;
    trial.accepts(stop);
    trial.accepts({ ...stop, ending: 'crashed' });
    trial.accepts(trial.vouchedClaim());
    trial.expect(trial.log.wanted.ends.get(trial.vm)?.ending === 'stopped', 'the stop is lost');
  },
  'an-end-belongs-to-its-run': (trial) => {
    const { vm, log } = trial;
    const ending = (): string | undefined => log.wanted.ends.get(vm)?.ending;
    trial.accepts(trial.switchOver());
    trial.accepts(trial.ran('/a'));
    const crash = { type: 'ended', ...trial.run, ending: 'crashed', bootId: null } as const;
    trial.refuses({ ...crash, host: BYSTANDER });
    trial.refuses({ ...crash, epoch: crash.epoch - 1, ending: 'stopped' });
    trial.refuses({ ...crash, epoch: crash.epoch + 1 });
    if (trial.isPbft) trial.refuses({ ...crash, host: BYSTANDER, ending: 'stopped' });
    trial.accepts(crash);
    trial.accepts(trial.ran('/a'));
    trial.expect(ending() === 'crashed', "a run's late report hides its crash");
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.accepts({ type: 'register', vm, host: BYSTANDER });
    trial.accepts(trial.ran('/a'));
    trial.expect(ending() === undefined, 'a VM that runs again still counts as crashed');
    trial.accepts({ ...crash, ...trial.run, ending: 'stopped' });
    trial.accepts({ ...trial.vouchedClaim(), operator: 'ada' });
    trial.expect(ending() === undefined, "an old stop outranks an operator's claim");
  },
  'pbft-words-are-used-once': (trial) => {
    if (!trial.isPbft) return;
    const { vm, log } = trial;
    trial.accepts(trial.vouchedClaim());
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.accepts({ type: 'register', vm, host: BYSTANDER });
    const claim = { type: 'claim', ...trial.run, host: NEWCOMER, operator: 'ada' } as const;
    const [host = ''] = log.hosts.voters();
    const vouch = { type: 'vouch', ...trial.run, host, inFavourOf: NEWCOMER } as const;
    for (const each of [vouch, vouch]) trial.accepts(each);
    trial.refuses(claim);
    new AuthorCheck(log).execute(encodeCommand({ type: 'unregister', ...trial.run }), NEWCOMER);
    trial.expect(log.get(vm) !== null, "a host speaks in another's name");
  },
  'pbft-commits-need-the-source': (trial) => {
    if (!trial.isPbft) return;
    const { migrationId } = trial.prepare();
    trial.accepts(trial.prepare());
    trial.refuses({ type: 'fence', ...trial.run, host: NEWCOMER, inFavourOf: migrationId });
    trial.refuses({ type: 'fence', ...trial.run, inFavourOf: 'another migration' });
    trial.refuses({ type: 'commit', ...trial.run, host: NEWCOMER, migrationId });
  },
  'pbft-claims-need-voters': (trial) => {
    if (!trial.isPbft) return;
    const { run, log } = trial;
    const voter = log.hosts.voters().find((host) => host !== run.host) ?? '';
    const claim = trial.vouchedClaim();
    trial.refuses({ ...claim, host: voter });
    trial.refuses({ type: 'vouch', ...run, host: BYSTANDER, inFavourOf: voter });
    const boot = log.bootOf(run.host);
    if (boot === null) return;
    // The owner is back, so the voters' word no longer holds.
    trial.accepts({ type: 'begin', host: run.host, ...boot, bootCount: boot.bootCount + 1 });
    trial.refuses(claim);
  },
};
