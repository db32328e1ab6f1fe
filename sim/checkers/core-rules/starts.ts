/** When a host may boot, stop and restart a VM. */

import type { VmOwnership } from '../../../src/ports/ownership/types.ts';
import type { RunEnding } from '../../../src/ports/ownership/wanted.ts';
import { startVerdict, type VmOffRecord } from '../../../src/protocols/ownership/custody.ts';
import { Adopt } from '../../../src/protocols/vms/adoption.ts';
import { bootAction, refusalToStartProcess } from '../../../src/protocols/vms/boot.ts';
import { CRASHES_PER_WINDOW_MAX, RestartLoop } from '../../../src/protocols/vms/restart/loop.ts';
import { Restart } from '../../../src/protocols/vms/restart/restart.ts';
import { procedureFor, untrustedPeerRefusal } from '../../../src/protocols/vms/serve.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import { memorySpec } from '../../operations/site/catalog.ts';
import {
  type CoreFixture,
  type CoreRules,
  failure,
  has,
  interfereDuring,
  OWNER,
  SELF,
  THIRD,
} from './fixture.ts';

const MINUTE_US = 60_000_000;

function endLocalRun(fixture: CoreFixture, ending: RunEnding): void {
  fixture.restartOn(SELF);
  fixture.accepts({ type: 'ran', ...fixture.run, images: [] });
  fixture.end(ending);
}

/** What a new loop does within its first minute. */
function restartsOf({ known }: CoreFixture): string {
  const loop = new RestartLoop(known, 0);
  const effects = [0, MINUTE_US].flatMap((nowUs) => loop.step({ type: 'poll', nowUs }));
  return effects.map(({ type }) => type).join();
}

export const START_RULES: CoreRules = {
  'a-failed-start-frees-only-its-own-run': (fresh) => {
    for (const verdict of ['start', 'mayRun'] as const) {
      const fixture = fresh();
      const { vm: name, known, log } = fixture;
      fixture.restartOn(SELF);
      const adopt = new Adopt({ name, adoptsProcess: verdict === 'mayRun' }, known, () => verdict);
      adopt.step({ type: 'begin' });
      adopt.step({ type: 'answered', outcome: succeeded({ ok: true, vm: log.get(name) }) });
      adopt.step({ type: 'rechecked', outcome: succeeded(undefined) });
      const outcome = failed(failure('ERR_DWCP_GUEST_FAILED').error);
      fixture.expect(
        has(adopt.step({ type: 'opened', outcome }), 'unregister') === (verdict === 'start'),
        'a failed start must free the name of a VM that was off, and of no other',
      );
    }
  },
  'a-boot-needs-proof-of-off': (fresh) => {
    const fixture = fresh();
    const { vm, log } = fixture;
    const expect = (verdict: string, offRecord: Partial<VmOffRecord> | null): void => {
      const full = offRecord && { epoch: fixture.run.epoch, isEnded: false, ...offRecord };
      const found = startVerdict(log.get(vm) as VmOwnership, full, log.histories.get(vm));
      fixture.expect(
        found === verdict,
        `the note ${JSON.stringify(full)} gives ${found} instead of ${verdict}`,
      );
    };
    expect('mayRun', {});
    expect('renew', { isEnded: true });
    fixture.restartOn(SELF);
    expect('start', {});
    expect('mayRun', null);
    expect('mayRun', { epoch: fixture.run.epoch - 1, isEnded: true });
    const commit = fixture.switchOver(fixture.prepare(THIRD));
    expect('migrating', { isEnded: true });
    fixture.accepts(commit);
    expect('renew', {});
  },
  'a-boot-looks-again': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    const { steps } = fixture.perform(procedureFor({ type: 'start', vm }, known));
    fixture.expect(steps === 'catchUp boot', `the steps of a boot are: ${steps}`);
    endLocalRun(fixture, 'crashed');
    const boot = bootAction(vm, memorySpec(0), known);
    const restart =
      fixture.perform(new Restart(vm, known)).actions.find((each) => each.type === 'boot') ?? boot;
    fixture.expect(
      refusalToStartProcess(vm, restart, known) === null,
      'a restart is refused without a cause',
    );
    for (const change of [
      { bootInputsVersion: () => 'next' },
      { isDrained: () => true },
      { isShuttingDown: () => true },
    ])
      fixture.expect(
        refusalToStartProcess(vm, boot, { ...known, ...change }) !== null,
        `it ignores ${Object.keys(change)}`,
      );
    const late = fixture.perform(
      new Restart(vm, known),
      interfereDuring('catchUp', () => fixture.end('stopped')),
    );
    const isRefused =
      !has(late.actions, 'boot') && refusalToStartProcess(vm, restart, known) !== null;
    fixture.expect(isRefused, 'a restart goes on after a stop');
  },
  'a-start-sees-every-copy': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    const start = (): string => fixture.perform(new Start(vm, SELF, known)).steps;
    fixture.expect(start() === 'catchUp survey', 'it starts a VM whose owner is silent');
    fixture.cluster = fixture.clusterOf({ [SELF]: [], [OWNER]: [], [THIRD]: [vm] });
    fixture.expect(start() === 'catchUp survey', 'it starts a VM that has a process');
    const declared = fixture.perform(new Stop(vm, { alreadyOff: true }, known));
    fixture.expect(!has(declared.actions, 'ask'), 'it declares a VM off that has a process');
    const stopped = fixture.perform(new Stop(vm, { force: true }, known));
    fixture.expect(!stopped.isOk, 'a stop succeeds before the log has it');
  },
  'a-request-binds-one-run': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    const { epoch } = fixture.run;
    fixture.restartOn(SELF);
    const late = [
      { type: 'stop', vm, epoch, force: true },
      { type: 'alreadyOff', vm, epoch },
    ] as const;
    for (const request of late)
      fixture.expect(
        fixture.perform(procedureFor(request, known)).steps === '',
        `a late ${request.type} acts`,
      );
    const [action] = fixture.perform(procedureFor({ type: 'giveUp', vm }, known)).actions;
    fixture.expect(
      action?.type === 'unregister' && !action.isConfirmedOff,
      "a peer's wish counts as proof",
    );
    for (const request of [...late, { type: 'start', vm }, { type: 'fence', vm }] as const)
      fixture.expect(
        (untrustedPeerRefusal(request, known) !== null) === fixture.isPbft,
        `a peer's ${request.type} is misjudged`,
      );
  },
  'only-wanted-vms-restart': (fresh) => {
    for (const ending of [
      'crashed',
      'hostDown',
      'shutDown',
      'unexplained',
      'crashLoop',
      'stopped',
    ] as const) {
      const fixture = fresh();
      const { known } = fixture;
      endLocalRun(fixture, ending);
      const due = ending === 'crashed' || ending === 'hostDown' ? 'restartHere' : '';
      fixture.expect(restartsOf(fixture) === due, `after ${ending}: ${restartsOf(fixture)}`);
      known.canFailOver = () => false;
      fixture.expect(restartsOf(fixture) === '', 'a VM without autostart or failover restarts');
      known.hasAutostart = (name) => name === fixture.vm;
      fixture.expect(
        restartsOf(fixture) === due,
        `autostart after ${ending}: ${restartsOf(fixture)}`,
      );
      known.bootId = 'next boot';
      fixture.expect(
        (restartsOf(fixture) === '') === (ending === 'stopped'),
        `a reboot after ${ending} is misjudged`,
      );
      known.hasProcess = () => true;
      fixture.expect(restartsOf(fixture) === '', 'a VM that has a process restarts');
    }
  },
  'one-host-restarts': (fresh) => {
    const fixture = fresh();
    fixture.end('crashed');
    fixture.dead = [OWNER];
    fixture.expect(restartsOf(fixture) === '', 'a VM of a dead host restarts without fencing');
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.expect(
      restartsOf(fixture) === (fixture.isPbft ? '' : 'restartElsewhere'),
      'the leader misjudges an orphan',
    );
    fixture.dead = [];
    fixture.expect(restartsOf(fixture) === '', 'the leader restarts the VM of a live host');
    fixture.dead = [OWNER];
    fixture.group = { ...fixture.group, leader: THIRD };
    fixture.expect(restartsOf(fixture) === '', "a follower restarts another host's VM");
  },
  'a-crash-loop-ends': (fresh) => {
    const fixture = fresh();
    const loop = new RestartLoop(fixture.known, 0);
    for (let crashes = 1; crashes <= CRASHES_PER_WINDOW_MAX; crashes += 1) {
      endLocalRun(fixture, 'crashed');
      const effects = loop.step({ type: 'poll', nowUs: crashes });
      fixture.expect(
        has(effects, 'giveUp') === (crashes === CRASHES_PER_WINDOW_MAX),
        `crash ${crashes} is miscounted`,
      );
      fixture.expect(!has(effects, 'restartHere'), 'a crash is followed by no pause');
    }
  },
};
