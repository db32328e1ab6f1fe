/** The log's rules on who owns a VM. */
import { AuthorCheckingApplication } from '../../../src/protocols/ownership/author-check.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { BYSTANDER, type LogRules, NEWCOMER } from './fixture.ts';

export const OWNER_RULES: LogRules = {
  'only-the-owner': (fixture) => {
    const stranger = { ...fixture.run, host: BYSTANDER };
    fixture.refuses({ type: 'register', ...stranger });
    fixture.refuses({ ...fixture.prepare(), from: BYSTANDER });
    fixture.refuses({ ...fixture.ran('/a'), ...stranger });
    fixture.refuses({ type: 'abort', ...stranger, migrationId: 'unprepared', reason: '' });
    fixture.refuses(fixture.prepare(fixture.run.host));
    fixture.refuses({ type: 'claim', ...fixture.run, operator: 'ada' });
    fixture.refuses({ type: 'unregister', ...stranger });
  },
  'only-the-current-epoch': (fixture) => {
    const late = { ...fixture.run, epoch: fixture.run.epoch - 1 };
    const { epoch } = late;
    const [host = ''] = fixture.log.hosts.voters();
    fixture.refuses({ ...fixture.prepare(), epoch });
    fixture.refuses({ ...fixture.ran('/a'), epoch });
    fixture.refuses({ type: 'vouch', ...late, host, inFavourOf: NEWCOMER });
    fixture.refuses({ ...fixture.attestedClaim(), epoch });
    const commit = fixture.switchOver();
    fixture.refuses({ ...commit, epoch });
    fixture.refuses({ ...commit, type: 'abort', reason: '', epoch });
    fixture.accepts({ ...commit, type: 'abort', reason: '' });
    fixture.refuses({ type: 'unregister', ...late });
  },
  'epochs-rise': (fixture) => {
    const { vm, epoch } = fixture.run;
    fixture.accepts(fixture.attestedClaim());
    fixture.accepts(fixture.switchOver(fixture.prepare(BYSTANDER)));
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.accepts({ type: 'register', vm, host: NEWCOMER });
    fixture.expect(fixture.run.epoch >= epoch + 3, 'a new owner got an old epoch');
  },
  'one-migration': (fixture) => {
    const commit = fixture.switchOver();
    fixture.refuses({ ...fixture.prepare(), migrationId: 'second' });
    fixture.refuses(fixture.prepare(BYSTANDER));
    for (const wrong of [{ migrationId: 'second' }, { host: BYSTANDER }]) {
      fixture.refuses({ ...commit, ...wrong });
      fixture.refuses({ ...commit, ...wrong, type: 'abort', reason: '' });
    }
    fixture.refuses({ type: 'unregister', ...fixture.run });
  },
  'an-abort-is-final': (fixture) => {
    const commit = fixture.switchOver();
    fixture.accepts({ ...commit, type: 'abort', reason: '' });
    fixture.refuses(fixture.prepare());
    fixture.refuses(commit);
    fixture.accepts({ type: 'abort', ...fixture.run, migrationId: 'overtaken', reason: '' });
    fixture.refuses({ ...fixture.prepare(), migrationId: 'overtaken' });
  },
  'a-commit-is-final': (fixture) => {
    const commit = fixture.switchOver();
    for (const repeated of [commit, commit]) fixture.accepts(repeated);
    fixture.refuses({ ...commit, type: 'abort', reason: '' });
    fixture.refuses({ ...commit, ...fixture.run, type: 'abort', reason: '' });
    fixture.refuses({ ...commit, host: BYSTANDER });
  },
  'a-claim-ends-a-migration': (fixture) => {
    const { vm, host } = fixture.run;
    const commit = fixture.switchOver(fixture.prepare(BYSTANDER));
    const claim = fixture.attestedClaim();
    fixture.accepts(claim);
    // Under PBFT the first has used up the voters' word.
    if (!fixture.isPbft) fixture.accepts(claim);
    fixture.refuses({ ...claim, host: BYSTANDER });
    fixture.refuses({ ...commit, epoch: fixture.run.epoch });
    fixture.expect(
      fixture.log.histories.get(vm)?.claimedFrom === host,
      'the dead host is forgotten',
    );
  },
  'a-suspension-refuses-takeovers': (fixture) => {
    if (fixture.isPbft || !fixture.log.format.hasSuspensions) return;
    const order = { type: 'suspend', host: BYSTANDER } as const;
    fixture.accepts({ ...order, isSuspended: true });
    fixture.refuses(fixture.attestedClaim());
    fixture.accepts({ ...order, isSuspended: false });
    fixture.accepts(fixture.attestedClaim());
  },
  'a-stop-outranks-a-failover': (fixture) => {
    const stop = { type: 'ended', ...fixture.run, ending: 'stopped', bootId: null } as const;
    fixture.accepts(stop);
    fixture.accepts({ ...stop, ending: 'crashed' });
    fixture.accepts(fixture.attestedClaim());
    fixture.expect(
      fixture.log.wantedVmStates.runEndByVm.get(fixture.vm)?.ending === 'stopped',
      'the stop is lost',
    );
  },
  'an-end-belongs-to-its-run': (fixture) => {
    const { vm, log } = fixture;
    const ending = (): string | undefined => log.wantedVmStates.runEndByVm.get(vm)?.ending;
    fixture.accepts(fixture.switchOver());
    fixture.accepts(fixture.ran('/a'));
    const crash = { type: 'ended', ...fixture.run, ending: 'crashed', bootId: null } as const;
    fixture.refuses({ ...crash, host: BYSTANDER });
    fixture.refuses({ ...crash, epoch: crash.epoch - 1, ending: 'stopped' });
    fixture.refuses({ ...crash, epoch: crash.epoch + 1 });
    if (fixture.isPbft) fixture.refuses({ ...crash, host: BYSTANDER, ending: 'stopped' });
    fixture.accepts(crash);
    fixture.accepts(fixture.ran('/a'));
    fixture.expect(ending() === 'crashed', "a run's late report hides its crash");
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.accepts({ type: 'register', vm, host: BYSTANDER });
    fixture.accepts(fixture.ran('/a'));
    fixture.expect(ending() === undefined, 'a VM that runs again still counts as crashed');
    fixture.accepts({ ...crash, ...fixture.run, ending: 'stopped' });
    fixture.accepts({ ...fixture.attestedClaim(), operator: 'ada' });
    fixture.expect(ending() === undefined, "an old stop outranks an operator's claim");
  },
  'pbft-words-are-used-once': (fixture) => {
    if (!fixture.isPbft) return;
    const { vm, log } = fixture;
    fixture.accepts(fixture.attestedClaim());
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.accepts({ type: 'register', vm, host: BYSTANDER });
    const claim = { type: 'claim', ...fixture.run, host: NEWCOMER, operator: 'ada' } as const;
    const [host = ''] = log.hosts.voters();
    const vouch = { type: 'vouch', ...fixture.run, host, inFavourOf: NEWCOMER } as const;
    for (const each of [vouch, vouch]) fixture.accepts(each);
    fixture.refuses(claim);
    new AuthorCheckingApplication(log).execute(
      encodeCommand({ type: 'unregister', ...fixture.run }),
      NEWCOMER,
    );
    fixture.expect(log.get(vm) !== null, "a host speaks in another's name");
  },
  'pbft-commits-need-the-source': (fixture) => {
    if (!fixture.isPbft) return;
    const { migrationId } = fixture.prepare();
    fixture.accepts(fixture.prepare());
    fixture.refuses({
      type: 'attestFreeze',
      ...fixture.run,
      host: NEWCOMER,
      inFavourOf: migrationId,
    });
    fixture.refuses({ type: 'attestFreeze', ...fixture.run, inFavourOf: 'another migration' });
    fixture.refuses({ type: 'commit', ...fixture.run, host: NEWCOMER, migrationId });
  },
  'pbft-claims-need-voters': (fixture) => {
    if (!fixture.isPbft) return;
    const { run, log } = fixture;
    const voter = log.hosts.voters().find((host) => host !== run.host) ?? '';
    const claim = fixture.attestedClaim();
    fixture.refuses({ ...claim, host: voter });
    fixture.refuses({ type: 'vouch', ...run, host: BYSTANDER, inFavourOf: voter });
    const boot = log.lastBootOf(run.host);
    if (boot === null) return;
    // The owner is back, so the voters' word no longer holds.
    fixture.accepts({ type: 'begin', host: run.host, ...boot, bootCount: boot.bootCount + 1 });
    fixture.refuses(claim);
  },
};
