/** The parts of the leader, the failover target and the voters in a failover. */

import { NO_RULES } from '../../../src/ports/placement.ts';
import { EMPTY_VM } from '../../../src/protocols/placement/cluster.ts';
import { Failover } from '../../../src/protocols/vms/failover.ts';
import { FailoverQueue } from '../../../src/protocols/vms/failover-queue.ts';
import {
  FENCING_FAILED_CODE,
  NO_FENCING_COMMAND_CODE,
} from '../../../src/protocols/vms/host-fencer.ts';
import type { HostKnowledge } from '../../../src/protocols/vms/procedure.ts';
import {
  AttestFencing,
  DropHeldCopies,
  FenceForPeer,
  Takeover,
} from '../../../src/protocols/vms/takeover.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import {
  type CoreFixture,
  type CoreRules,
  failure,
  has,
  interfereDuring,
  OWNER,
  type ProcedureRun,
  SELF,
  THIRD,
} from './fixture.ts';

type Events = Readonly<Record<string, (fixture: CoreFixture) => void>>;

const BEFORE_CLAIM: Events = {
  'it has an old process': ({ known }) => {
    known.hasProcess = () => true;
  },
  'the VM is migrating here': ({ known }) => {
    known.isMigrating = () => true;
  },
  'it is drained': ({ known }) => {
    known.isDrained = () => true;
  },
  'it is shutting down': ({ known }) => {
    known.isShuttingDown = () => true;
  },
};

const AFTER_CLAIM: Events = {
  'the fenced host is back': (fixture) => fixture.bootOwner(),
  'the VM has another owner': (fixture) => fixture.restartOn(THIRD),
  'the VM was unregistered': (fixture) => fixture.accepts({ type: 'unregister', ...fixture.run }),
  'the VM was stopped': (fixture) => fixture.end('stopped'),
};

const DUE = { type: 'due', hosts: [OWNER] } as const;

function triedBy(queue: FailoverQueue): string {
  return queue
    .step(DUE)
    .flatMap((effect) => (effect.type === 'failOver' ? effect.vm : []))
    .join();
}

function targetOf({ actions }: ProcedureRun): string | undefined {
  return actions.findLast((action) => action.type === 'ask')?.host;
}

export const FAILOVER_RULES: CoreRules = {
  'a-takeover-keeps-its-order': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    const helped = fixture.perform(new FenceForPeer(vm, known)).steps;
    fixture.expect(helped === 'catchUp fenceOwner', `a helper's steps are: ${helped}`);
    const vouched = fixture.perform(new AttestFencing(vm, THIRD, known)).steps;
    fixture.expect(vouched === 'catchUp fenceOwner propose', `a voter's steps are: ${vouched}`);
    fixture.expect(
      fixture.perform(new DropHeldCopies(vm, known)).steps === '',
      "a live host's copies are dropped",
    );
    const { steps, actions } = fixture.perform(new Takeover(vm, known));
    fixture.expect(steps === 'catchUp check fenceOwner propose boot', `the steps are: ${steps}`);
    const [claim, boot] = actions.slice(-2);
    fixture.expect(
      claim?.type === 'propose' && claim.timeoutMs === null,
      'it may own a VM that it never starts',
    );
    fixture.expect(
      boot?.type === 'boot' && boot.failoverEpoch === fixture.run.epoch,
      'a failed boot would be final',
    );
  },
  'a-takeover-looks-again': (fresh) => {
    for (const [what, happen] of Object.entries(BEFORE_CLAIM)) {
      const fixture = fresh();
      const { actions } = fixture.perform(
        new Takeover(fixture.vm, fixture.known),
        interfereDuring('fenceOwner', () => happen(fixture)),
      );
      fixture.expect(!has(actions, 'propose'), `it claims although ${what}`);
    }
    for (const [what, happen] of Object.entries(AFTER_CLAIM)) {
      const fixture = fresh();
      const { actions } = fixture.perform(new Takeover(fixture.vm, fixture.known), (action) => {
        if (action.type !== 'propose') return undefined;
        const answer = fixture.answer(action);
        happen(fixture);
        return answer;
      });
      fixture.expect(!has(actions, 'boot'), `it boots although ${what}`);
    }
  },
  'a-stopped-vm-stays-off': (fresh) => {
    for (const isUnfinished of [true, false]) {
      const fixture = fresh();
      const { vm, known } = fixture;
      const bootId = isUnfinished ? 'boot' : null;
      const { actions } = fixture.perform(
        new Takeover(vm, known),
        interfereDuring('fenceOwner', () => {
          fixture.accepts({ type: 'ended', ...fixture.run, ending: 'stopped', bootId });
          fixture.accepts({ type: 'register', vm: 'a VM', host: OWNER });
          const queue = queueWithUrgent(vm, known);
          const tried = triedBy(queue);
          fixture.expect(tried === (isUnfinished ? vm : 'a VM'), `it first fails over "${tried}"`);
        }),
      );
      fixture.expect(!has(actions, 'boot'), 'it boots although the VM was stopped');
      fixture.expect(
        has(actions, 'propose') === isUnfinished,
        'it must claim a stopped VM only if its owner was stopping its process',
      );
    }
  },
  'any-host-that-can-fence-finishes-a-stop': (fresh) => {
    const fixture = fresh();
    fixture.accepts({ type: 'ended', ...fixture.run, ending: 'stopped', bootId: 'boot' });
    const done = fixture.perform(new Failover(fixture.vm, fixture.known), (action) =>
      action.type === 'ask' && action.host === SELF ? failure(NO_FENCING_COMMAND_CODE) : undefined,
    );
    fixture.expect(done.isOk && targetOf(done) === THIRD, 'only the leader is asked');
  },
  'a-takeover-needs-its-proof': (fresh) => {
    for (const code of [FENCING_FAILED_CODE, 'ERR_DWCP_NOT_OWNER'] as const) {
      const fixture = fresh();
      const { actions } = fixture.perform(new Takeover(fixture.vm, fixture.known), ({ type }) =>
        type === 'fenceOwner' ? failure(code) : undefined,
      );
      const asksPeer = actions.some((action) => action.type === 'fenceOwner' && action.by);
      fixture.expect(!has(actions, 'propose'), 'it claims although nobody has fenced');
      fixture.expect(
        asksPeer === (code === FENCING_FAILED_CODE && !fixture.isPbft),
        `after ${code}, it asks a peer: ${asksPeer}`,
      );
    }
    const fixture = fresh();
    fixture.perform(new Takeover(fixture.vm, fixture.known), (action) => {
      if (action.type !== 'fenceOwner') return undefined;
      const proof = fixture.answer(action);
      fixture.restartOn(THIRD);
      return proof;
    });
    fixture.expect(
      fixture.run.host === THIRD,
      'it takes the VM from a host that nobody has fenced',
    );
  },
  'a-failover-picks-a-fit-host': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    for (const unfit of [SELF, THIRD]) {
      const done = fixture.perform(new Failover(vm, known), (action) =>
        action.type === 'admit' && action.host === unfit
          ? { ...failure('ERR_DWCP_INCOMPATIBLE'), type: 'refused' }
          : undefined,
      );
      fixture.expect(
        done.isOk && targetOf(done) !== unfit,
        'a refusal does not lead to the next host',
      );
      fixture.expect(
        has(done.actions, 'askAll') === fixture.isPbft,
        'voters must vouch under PBFT alone',
      );
    }
    fixture.accepts(fixture.prepare(SELF));
    fixture.expect(
      targetOf(fixture.perform(new Failover(vm, known))) === THIRD,
      "it prefers a migration's destination",
    );
    const { cluster } = fixture;
    fixture.cluster = fixture.clusterOf({ [SELF]: [], [THIRD]: [vm] });
    fixture.expect(
      !targetOf(fixture.perform(new Failover(vm, known))),
      'a VM that has a process fails over',
    );
    fixture.cluster = cluster;
    known.needsOf = () => succeeded({ facts: { ...EMPTY_VM, name: vm }, diskHost: OWNER });
    fixture.expect(
      !targetOf(fixture.perform(new Failover(vm, known))),
      'a VM with local disks fails over',
    );
  },
  'only-the-leader-fails-over': (fresh) => {
    const fixture = fresh();
    const { vm, known } = fixture;
    const newQueue = (): FailoverQueue => queueWithUrgent(vm, known);
    fixture.accepts({ type: 'register', vm: 'a VM', host: OWNER });
    const queue = newQueue();
    fixture.expect(triedBy(queue) === vm, 'the urgent VM is not first');
    fixture.expect(triedBy(queue) === '', 'two rounds run at once');
    queue.step({ type: 'tried', vm, outcome: failed(failure(FENCING_FAILED_CODE).error) });
    const rounds = Array.from({ length: 10 }, () => triedBy(queue));
    fixture.expect(
      rounds[0] === '' && rounds.includes(vm),
      'failed fencing is repeated at once, or never',
    );
    fixture.group = { ...fixture.group, leader: THIRD };
    fixture.expect(triedBy(newQueue()) === '', 'a follower begins a failover');
    fixture.dead = [OWNER, THIRD];
    fixture.expect(has(newQueue().step(DUE), 'probeLeader'), 'a dead leader is left in office');
  },
};

function queueWithUrgent(vm: string, known: HostKnowledge): FailoverQueue {
  const rules = new Map([[vm, { ...NO_RULES, priority: 'urgent' as const }]]);
  return new FailoverQueue({ ...known, rules: () => rules });
}
