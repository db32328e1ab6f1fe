/** When a host may boot, stop and restart a VM. */

import type { VmOwnership } from '../../../src/ports/ownership/types.ts';
import type { Ending } from '../../../src/ports/ownership/wanted.ts';
import { type OffNote, startVerdict } from '../../../src/protocols/ownership/custody.ts';
import { bootAction, refusalToOpen } from '../../../src/protocols/vms/boot.ts';
import { CRASHES_MAX, RestartLoop } from '../../../src/protocols/vms/restart/loop.ts';
import { Restart } from '../../../src/protocols/vms/restart/restart.ts';
import { procedureFor, refusalOfPeer } from '../../../src/protocols/vms/serve.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { memorySpec } from '../../operations/site/catalog.ts';
import { type CoreRules, during, has, OWNER, SELF, type Stage, THIRD } from './stage.ts';

const MINUTE_US = 60_000_000;

function endHere(stage: Stage, ending: Ending): void {
  stage.restartOn(SELF);
  stage.accepts({ type: 'ran', ...stage.run, images: [] });
  stage.end(ending);
}

/** What a new loop does within its first minute. */
function restartsOf({ known }: Stage): string {
  const loop = new RestartLoop(known, 0);
  const effects = [0, MINUTE_US].flatMap((nowUs) => loop.step({ type: 'poll', nowUs }));
  return effects.map(({ type }) => type).join();
}

export const START_RULES: CoreRules = {
  'a-boot-needs-proof-of-off': (fresh) => {
    const stage = fresh();
    const { vm, log } = stage;
    const expect = (verdict: string, note: Partial<OffNote> | null): void => {
      const full = note && { epoch: stage.run.epoch, isEnded: false, ...note };
      const found = startVerdict(log.get(vm) as VmOwnership, full, log.histories.get(vm));
      stage.expect(
        found === verdict,
        `the note ${JSON.stringify(full)} gives ${found} instead of ${verdict}`,
      );
    };
    expect('mayRun', {});
    expect('renew', { isEnded: true });
    stage.restartOn(SELF);
    expect('start', {});
    expect('mayRun', null);
    expect('mayRun', { epoch: stage.run.epoch - 1, isEnded: true });
    const commit = stage.switchOver(stage.prepare(THIRD));
    expect('migrating', { isEnded: true });
    stage.accepts(commit);
    expect('renew', {});
  },
  'a-boot-looks-again': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    const { steps } = stage.perform(procedureFor({ type: 'start', vm }, known));
    stage.expect(steps === 'catchUp boot', `the steps of a boot are: ${steps}`);
    endHere(stage, 'crashed');
    const boot = bootAction(vm, memorySpec(0), known);
    const restart =
      stage.perform(new Restart(vm, known)).actions.find((each) => each.type === 'boot') ?? boot;
    stage.expect(
      refusalToOpen(vm, restart, known) === null,
      'a restart is refused without a cause',
    );
    for (const change of [
      { bootVersion: () => 'next' },
      { isDrained: () => true },
      { isShuttingDown: () => true },
    ])
      stage.expect(
        refusalToOpen(vm, boot, { ...known, ...change }) !== null,
        `it ignores ${Object.keys(change)}`,
      );
    const late = stage.perform(
      new Restart(vm, known),
      during('catchUp', () => stage.end('stopped')),
    );
    const isRefused = !has(late.actions, 'boot') && refusalToOpen(vm, restart, known) !== null;
    stage.expect(isRefused, 'a restart goes on after a stop');
  },
  'a-start-sees-every-copy': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    const start = (): string => stage.perform(new Start(vm, SELF, known)).steps;
    stage.expect(start() === 'catchUp survey', 'it starts a VM whose owner is silent');
    stage.cluster = stage.clusterOf({ [SELF]: [], [OWNER]: [], [THIRD]: [vm] });
    stage.expect(start() === 'catchUp survey', 'it starts a VM that has a process');
    const declared = stage.perform(new Stop(vm, { alreadyOff: true }, known));
    stage.expect(!has(declared.actions, 'ask'), 'it declares a VM off that has a process');
    const stopped = stage.perform(new Stop(vm, { force: true }, known));
    stage.expect(!stopped.isOk, 'a stop succeeds before the log has it');
  },
  'a-request-binds-one-run': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    const { epoch } = stage.run;
    stage.restartOn(SELF);
    const late = [
      { type: 'stop', vm, epoch, force: true },
      { type: 'alreadyOff', vm, epoch },
    ] as const;
    for (const request of late)
      stage.expect(
        stage.perform(procedureFor(request, known)).steps === '',
        `a late ${request.type} acts`,
      );
    const [action] = stage.perform(procedureFor({ type: 'giveUp', vm }, known)).actions;
    stage.expect(
      action?.type === 'unregister' && !action.isConfirmedOff,
      "a peer's wish counts as proof",
    );
    for (const request of [...late, { type: 'start', vm }, { type: 'fence', vm }] as const)
      stage.expect(
        (refusalOfPeer(request, known) !== null) === stage.isPbft,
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
      const stage = fresh();
      const { known } = stage;
      endHere(stage, ending);
      const due = ending === 'crashed' || ending === 'hostDown' ? 'restartHere' : '';
      stage.expect(restartsOf(stage) === due, `after ${ending}: ${restartsOf(stage)}`);
      known.canFailOver = () => false;
      stage.expect(restartsOf(stage) === '', 'a VM without autostart or failover restarts');
      known.hasAutostart = (name) => name === stage.vm;
      stage.expect(restartsOf(stage) === due, `autostart after ${ending}: ${restartsOf(stage)}`);
      known.bootId = 'next boot';
      stage.expect(
        (restartsOf(stage) === '') === (ending === 'stopped'),
        `a reboot after ${ending} is misjudged`,
      );
      known.hasProcess = () => true;
      stage.expect(restartsOf(stage) === '', 'a VM that has a process restarts');
    }
  },
  'one-host-restarts': (fresh) => {
    const stage = fresh();
    stage.end('crashed');
    stage.dead = [OWNER];
    stage.expect(restartsOf(stage) === '', 'a VM of a dead host restarts without fencing');
    stage.accepts({ type: 'unregister', ...stage.run });
    stage.expect(
      restartsOf(stage) === (stage.isPbft ? '' : 'restartElsewhere'),
      'the leader misjudges an orphan',
    );
    stage.dead = [];
    stage.expect(restartsOf(stage) === '', 'the leader restarts the VM of a live host');
    stage.dead = [OWNER];
    stage.group = { ...stage.group, leader: THIRD };
    stage.expect(restartsOf(stage) === '', "a follower restarts another host's VM");
  },
  'a-crash-loop-ends': (fresh) => {
    const stage = fresh();
    const loop = new RestartLoop(stage.known, 0);
    for (let crashes = 1; crashes <= CRASHES_MAX; crashes += 1) {
      endHere(stage, 'crashed');
      const effects = loop.step({ type: 'poll', nowUs: crashes });
      stage.expect(
        has(effects, 'giveUp') === (crashes === CRASHES_MAX),
        `crash ${crashes} is miscounted`,
      );
      stage.expect(!has(effects, 'restartHere'), 'a crash is followed by no pause');
    }
  },
};
