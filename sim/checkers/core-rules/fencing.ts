/** When a host may run the fencing command, and what its success proves. */
import type { GroupView } from '../../../src/api.ts';
import type { FenceDevice, Fencing } from '../../../src/ports/vms.ts';
import { COMMAND_FAILED, Fence, type FenceEffect } from '../../../src/protocols/vms/fence.ts';
import type { FenceProof } from '../../../src/protocols/vms/procedure.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import { FENCING } from '../../operations/site/fencing-device.ts';
import { type CoreRules, failure, has, OWNER, type Stage, THIRD } from './stage.ts';

const AFTER_US = FENCING.afterMs * 1000;

type Effects = readonly FenceEffect<null>[];

/** `OWNER` dies at time 0. */
class Death {
  readonly fence: Fence<null>;
  readonly #vm: string;
  #nowUs = 0;
  #run = 0;

  constructor(stage: Stage, settings: Required<Fencing> = FENCING) {
    stage.dead = [OWNER];
    this.#vm = stage.vm;
    this.fence = new Fence(stage.known, settings);
    this.look();
  }

  look(): Effects {
    return this.fence.step({ type: 'look', nowUs: this.#nowUs });
  }

  proveAfter(us: number): Effects {
    this.#nowUs += us;
    const effects = this.fence.step({
      type: 'prove',
      vm: this.#vm,
      asker: null,
      nowUs: this.#nowUs,
    });
    for (const effect of effects) if (effect.type === 'runCommand') this.#run = effect.run;
    return effects;
  }

  endCommand(isOff: boolean, run: number = this.#run): Effects {
    const outcome = isOff ? succeeded(undefined) : failed(failure('ERR_DWCP_TIMEOUT').error);
    return this.fence.step({ type: 'commandEnded', run, outcome, nowUs: this.#nowUs });
  }
}

function proofIn(effects: Effects): FenceProof | undefined {
  return effects.flatMap((each) =>
    each.type === 'answer' && each.outcome.ok ? each.outcome.value : [],
  )[0];
}

function acts(effects: Effects): boolean {
  return has(effects, 'runCommand') || proofIn(effects) !== undefined;
}

const SPARED: Readonly<Record<string, (stage: Stage) => void>> = {
  'without a leader': (stage) => {
    stage.group = { ...stage.group, leader: null };
  },
  'from a state that the quorum does not share': (stage) => {
    stage.group = { ...stage.group, cluster: { isOutvoted: true } } as GroupView;
  },
  'a host that has announced its reboot': ({ known }) => {
    known.recordOf = () => ({ shutdown: 'rebooting', ageMs: FENCING.shutdownMs - 1 });
  },
  'a host whose credentials were expiring': ({ known }) => {
    known.recordOf = () => ({ hasExpiringCredentials: true, ageMs: 0 });
  },
};

export const FENCING_RULES: CoreRules = {
  'fencing-waits': (fresh) => {
    const stage = fresh();
    const death = new Death(stage);
    stage.expect(!acts(death.proveAfter(AFTER_US - 1)), 'it fences before fencing.afterMs');
    stage.expect(death.fence.due.length === 0, 'a failover begins before fencing.afterMs');
    stage.expect(has(death.proveAfter(1), 'runCommand'), 'it does not fence when that is due');
    stage.expect(!acts(death.proveAfter(1)), 'it does not wait for the running command');
  },
  'fencing-spares': (fresh) => {
    for (const [what, arrange] of Object.entries(SPARED)) {
      const stage = fresh();
      arrange(stage);
      stage.expect(!acts(new Death(stage).proveAfter(AFTER_US)), `it fences ${what}`);
    }
    const stage = fresh();
    const unlisted = { ...FENCING, command: [], hosts: { [THIRD]: {} as FenceDevice } };
    stage.expect(
      !acts(new Death(stage, unlisted).proveAfter(AFTER_US)),
      'it fences a host that has no device',
    );
    stage.known.recordOf = () => ({ shutdown: 'rebooting', ageMs: FENCING.shutdownMs });
    stage.expect(acts(new Death(stage).proveAfter(AFTER_US)), 'it waits for a reboot for ever');
  },
  'a-return-ends-fencing': (fresh) => {
    for (const isFenced of [false, true]) {
      for (const hasRebooted of [false, true]) {
        const stage = fresh();
        const death = new Death(stage);
        death.proveAfter(AFTER_US);
        if (isFenced) death.endCommand(true);
        if (hasRebooted) stage.bootOwner();
        else stage.dead = [];
        const looked = death.look();
        stage.expect(isFenced || has(looked, 'killCommand'), 'the command goes on');
        stage.dead = [OWNER];
        const later = [...looked, ...death.proveAfter(0), ...death.proveAfter(AFTER_US - 1)];
        stage.expect(!acts(later), "a host's earlier death counts after its return");
        stage.expect(has(death.proveAfter(1), 'runCommand'), 'the next death is not fenced');
        stage.expect(!acts(death.endCommand(true, 1)), 'an earlier command counts as proof');
      }
    }
  },
  'only-success-is-proof': (fresh) => {
    const stage = fresh();
    const death = new Death(stage);
    death.proveAfter(AFTER_US);
    const [answer] = death.endCommand(false);
    const isRefused =
      answer?.type === 'answer' &&
      !answer.outcome.ok &&
      answer.outcome.error.code === COMMAND_FAILED;
    stage.expect(
      isRefused && !acts(death.proveAfter(0)),
      'a failed command is not reported as such',
    );
    const retry = death.proveAfter(AFTER_US);
    stage.expect(has(retry, 'runCommand') && !proofIn(retry), 'a failed command is not repeated');
    stage.expect(
      proofIn(death.endCommand(true))?.epoch === stage.run.epoch,
      'a success proves nothing',
    );
  },
  'a-proof-covers-one-run': (fresh) => {
    for (const isArriving of [false, true]) {
      const stage = fresh();
      const before = stage.run.epoch;
      const other = 'another VM';
      stage.accepts({ type: 'register', vm: other, host: OWNER });
      if (isArriving) stage.restartOn(THIRD);
      const commit = isArriving ? stage.switchOver(stage.prepare(OWNER)) : null;
      const { fence } = new Death(stage);
      const asked = { type: 'prove', asker: null, nowUs: AFTER_US } as const;
      fence.step({ ...asked, vm: other });
      if (commit === null) stage.restartOn(OWNER);
      else stage.accepts(commit);
      fence.step({ type: 'commandEnded', run: 1, outcome: succeeded(undefined), nowUs: AFTER_US });
      const { epoch = before } = proofIn(fence.step({ ...asked, vm: stage.vm })) ?? {};
      stage.expect(epoch === before, 'a proof covers a run that began after the command');
      const retry = fence.step({ ...asked, vm: stage.vm, nowUs: 2 * AFTER_US });
      stage.expect(
        !isArriving || has(retry, 'runCommand'),
        'a VM that arrived late never fails over',
      );
    }
  },
};
