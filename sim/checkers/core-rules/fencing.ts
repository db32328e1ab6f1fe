/** When a host may run the fencing command, and what its success proves. */
import type { GroupView } from '../../../src/api.ts';
import type { FenceDevice, Fencing } from '../../../src/ports/vms.ts';
import {
  FENCING_FAILED_CODE,
  HostFencer,
  type HostFencerEffect,
} from '../../../src/protocols/vms/host-fencer.ts';
import type { FenceProof } from '../../../src/protocols/vms/procedure.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import { FENCING } from '../../operations/site/fencing-device.ts';
import { type CoreFixture, type CoreRules, failure, has, OWNER, THIRD } from './fixture.ts';

const AFTER_US = FENCING.afterMs * 1000;

type Effects = readonly HostFencerEffect<null>[];

/** `OWNER` dies at time 0. */
class Death {
  readonly fencer: HostFencer<null>;
  readonly #vm: string;
  #nowUs = 0;
  #run = 0;

  constructor(fixture: CoreFixture, settings: Required<Fencing> = FENCING) {
    fixture.dead = [OWNER];
    this.#vm = fixture.vm;
    this.fencer = new HostFencer(fixture.known, settings);
    this.poll();
  }

  poll(): Effects {
    return this.fencer.step({ type: 'poll', nowUs: this.#nowUs });
  }

  proveAfter(us: number): Effects {
    this.#nowUs += us;
    const effects = this.fencer.step({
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
    return this.fencer.step({ type: 'commandEnded', run, outcome, nowUs: this.#nowUs });
  }
}

function findFenceProof(effects: Effects): FenceProof | undefined {
  return effects.flatMap((each) =>
    each.type === 'answer' && each.outcome.ok ? each.outcome.value : [],
  )[0];
}

function hasFencingEffect(effects: Effects): boolean {
  return has(effects, 'runCommand') || findFenceProof(effects) !== undefined;
}

const NO_FENCING_CASES: Readonly<Record<string, (fixture: CoreFixture) => void>> = {
  'without a leader': (fixture) => {
    fixture.group = { ...fixture.group, leader: null };
  },
  'from a state that the quorum does not share': (fixture) => {
    fixture.group = { ...fixture.group, cluster: { isOutvoted: true } } as GroupView;
  },
  'a host that has announced its reboot': ({ known }) => {
    known.hostRecordOf = () => ({ shutdown: 'rebooting', ageMs: FENCING.shutdownMs - 1 });
  },
  'a host whose credentials were expiring': ({ known }) => {
    known.hostRecordOf = () => ({ hasExpiringCredentials: true, ageMs: 0 });
  },
};

export const FENCING_RULES: CoreRules = {
  'fencing-waits': (fresh) => {
    const fixture = fresh();
    const death = new Death(fixture);
    fixture.expect(
      !hasFencingEffect(death.proveAfter(AFTER_US - 1)),
      'it fences before fencing.afterMs',
    );
    fixture.expect(
      death.fencer.hostsDueForFencing.length === 0,
      'a failover begins before fencing.afterMs',
    );
    fixture.expect(has(death.proveAfter(1), 'runCommand'), 'it does not fence when that is due');
    fixture.expect(
      !hasFencingEffect(death.proveAfter(1)),
      'it does not wait for the running command',
    );
  },
  'fencing-spares': (fresh) => {
    for (const [what, arrange] of Object.entries(NO_FENCING_CASES)) {
      const fixture = fresh();
      arrange(fixture);
      fixture.expect(
        !hasFencingEffect(new Death(fixture).proveAfter(AFTER_US)),
        `it fences ${what}`,
      );
    }
    const fixture = fresh();
    const unlisted = { ...FENCING, command: [], hosts: { [THIRD]: {} as FenceDevice } };
    fixture.expect(
      !hasFencingEffect(new Death(fixture, unlisted).proveAfter(AFTER_US)),
      'it fences a host that has no device',
    );
    fixture.known.hostRecordOf = () => ({ shutdown: 'rebooting', ageMs: FENCING.shutdownMs });
    fixture.expect(
      hasFencingEffect(new Death(fixture).proveAfter(AFTER_US)),
      'it waits for a reboot for ever',
    );
  },
  'a-return-ends-fencing': (fresh) => {
    for (const isFenced of [false, true]) {
      for (const hasRebooted of [false, true]) {
        const fixture = fresh();
        const death = new Death(fixture);
        death.proveAfter(AFTER_US);
        if (isFenced) death.endCommand(true);
        if (hasRebooted) fixture.bootOwner();
        else fixture.dead = [];
        const pollEffects = death.poll();
        fixture.expect(isFenced || has(pollEffects, 'killCommand'), 'the command goes on');
        fixture.dead = [OWNER];
        const later = [...pollEffects, ...death.proveAfter(0), ...death.proveAfter(AFTER_US - 1)];
        fixture.expect(!hasFencingEffect(later), "a host's earlier death counts after its return");
        fixture.expect(has(death.proveAfter(1), 'runCommand'), 'the next death is not fenced');
        fixture.expect(
          !hasFencingEffect(death.endCommand(true, 1)),
          'an earlier command counts as proof',
        );
      }
    }
  },
  'only-success-is-proof': (fresh) => {
    const fixture = fresh();
    const death = new Death(fixture);
    death.proveAfter(AFTER_US);
    const [answer] = death.endCommand(false);
    const isRefused =
      answer?.type === 'answer' &&
      !answer.outcome.ok &&
      answer.outcome.error.code === FENCING_FAILED_CODE;
    fixture.expect(
      isRefused && !hasFencingEffect(death.proveAfter(0)),
      'a failed command is not reported as such',
    );
    const retry = death.proveAfter(AFTER_US);
    fixture.expect(
      has(retry, 'runCommand') && !findFenceProof(retry),
      'a failed command is not repeated',
    );
    fixture.expect(
      findFenceProof(death.endCommand(true))?.epoch === fixture.run.epoch,
      'a success proves nothing',
    );
  },
  'a-proof-covers-one-run': (fresh) => {
    for (const isArriving of [false, true]) {
      const fixture = fresh();
      const before = fixture.run.epoch;
      const other = 'another VM';
      fixture.accepts({ type: 'register', vm: other, host: OWNER });
      if (isArriving) fixture.restartOn(THIRD);
      const commit = isArriving ? fixture.switchOver(fixture.prepare(OWNER)) : null;
      const { fencer } = new Death(fixture);
      const asked = { type: 'prove', asker: null, nowUs: AFTER_US } as const;
      fencer.step({ ...asked, vm: other });
      if (commit === null) fixture.restartOn(OWNER);
      else fixture.accepts(commit);
      fencer.step({ type: 'commandEnded', run: 1, outcome: succeeded(undefined), nowUs: AFTER_US });
      const { epoch = before } = findFenceProof(fencer.step({ ...asked, vm: fixture.vm })) ?? {};
      fixture.expect(epoch === before, 'a proof covers a run that began after the command');
      const retry = fencer.step({ ...asked, vm: fixture.vm, nowUs: 2 * AFTER_US });
      fixture.expect(
        !isArriving || has(retry, 'runCommand'),
        'a VM that arrived late never fails over',
      );
    }
  },
};
