/** The parts of the leader, the failover target and the voters in a failover. */

import { EMPTY_VM } from '../../../src/protocols/placement/cluster.ts';
import { Failover } from '../../../src/protocols/vms/failover.ts';
import { FailoverQueue } from '../../../src/protocols/vms/failover-queue.ts';
import { COMMAND_FAILED } from '../../../src/protocols/vms/fence.ts';
import { DropCopies, FenceForPeer, Takeover, Vouch } from '../../../src/protocols/vms/takeover.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import {
  type CoreRules,
  during,
  failure,
  has,
  OWNER,
  type Performance,
  SELF,
  type Stage,
  THIRD,
} from './stage.ts';

type Events = Readonly<Record<string, (stage: Stage) => void>>;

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
  'the VM was stopped': (stage) => stage.end('stopped'),
};

const AFTER_CLAIM: Events = {
  'the fenced host is back': (stage) => stage.bootOwner(),
  'the VM has another owner': (stage) => stage.restartOn(THIRD),
  'the VM was unregistered': (stage) => stage.accepts({ type: 'unregister', ...stage.run }),
  'the VM was stopped': (stage) => stage.end('stopped'),
};

function targetOf({ actions }: Performance): string | undefined {
  return actions.findLast((action) => action.type === 'ask')?.host;
}

export const FAILOVER_RULES: CoreRules = {
  'a-takeover-keeps-its-order': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    const helped = stage.perform(new FenceForPeer(vm, known)).steps;
    stage.expect(helped === 'catchUp fenceOwner', `a helper's steps are: ${helped}`);
    const vouched = stage.perform(new Vouch(vm, THIRD, known)).steps;
    stage.expect(vouched === 'catchUp fenceOwner propose', `a voter's steps are: ${vouched}`);
    stage.expect(
      stage.perform(new DropCopies(vm, known)).steps === '',
      "a live host's copies are dropped",
    );
    const { steps, actions } = stage.perform(new Takeover(vm, known));
    stage.expect(steps === 'catchUp check fenceOwner propose boot', `the steps are: ${steps}`);
    const [claim, boot] = actions.slice(-2);
    stage.expect(
      claim?.type === 'propose' && claim.timeoutMs === null,
      'it may own a VM that it never starts',
    );
    stage.expect(
      boot?.type === 'boot' && boot.failoverEpoch === stage.run.epoch,
      'a failed boot would be final',
    );
  },
  'a-takeover-looks-again': (fresh) => {
    for (const [what, happen] of Object.entries(BEFORE_CLAIM)) {
      const stage = fresh();
      const { actions } = stage.perform(
        new Takeover(stage.vm, stage.known),
        during('fenceOwner', () => happen(stage)),
      );
      stage.expect(!has(actions, 'propose'), `it claims although ${what}`);
    }
    for (const [what, happen] of Object.entries(AFTER_CLAIM)) {
      const stage = fresh();
      const { actions } = stage.perform(new Takeover(stage.vm, stage.known), (action) => {
        if (action.type !== 'propose') return undefined;
        const answer = stage.answer(action);
        happen(stage);
        return answer;
      });
      stage.expect(!has(actions, 'boot'), `it boots although ${what}`);
    }
  },
  'a-takeover-needs-its-proof': (fresh) => {
    for (const code of [COMMAND_FAILED, 'ERR_DWCP_NOT_OWNER'] as const) {
      const stage = fresh();
      const { actions } = stage.perform(new Takeover(stage.vm, stage.known), ({ type }) =>
        type === 'fenceOwner' ? failure(code) : undefined,
      );
      const asksPeer = actions.some((action) => action.type === 'fenceOwner' && action.by);
      stage.expect(!has(actions, 'propose'), 'it claims although nobody has fenced');
      stage.expect(
        asksPeer === (code === COMMAND_FAILED && !stage.isPbft),
        `after ${code}, it asks a peer: ${asksPeer}`,
      );
    }
    const stage = fresh();
    stage.perform(new Takeover(stage.vm, stage.known), (action) => {
      if (action.type !== 'fenceOwner') return undefined;
      const proof = stage.answer(action);
      stage.restartOn(THIRD);
      return proof;
    });
    stage.expect(stage.run.host === THIRD, 'it takes the VM from a host that nobody has fenced');
  },
  'a-failover-picks-a-fit-host': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    for (const unfit of [SELF, THIRD]) {
      const done = stage.perform(new Failover(vm, known), (action) =>
        action.type === 'admit' && action.host === unfit
          ? { ...failure('ERR_DWCP_INCOMPATIBLE'), type: 'refused' }
          : undefined,
      );
      stage.expect(
        done.isOk && targetOf(done) !== unfit,
        'a refusal does not lead to the next host',
      );
      stage.expect(
        has(done.actions, 'askAll') === stage.isPbft,
        'voters must vouch under PBFT alone',
      );
    }
    stage.accepts(stage.prepare(SELF));
    stage.expect(
      targetOf(stage.perform(new Failover(vm, known))) === THIRD,
      "it prefers a migration's destination",
    );
    const { cluster } = stage;
    stage.cluster = stage.clusterOf({ [SELF]: [], [THIRD]: [vm] });
    stage.expect(
      !targetOf(stage.perform(new Failover(vm, known))),
      'a VM that has a process fails over',
    );
    stage.cluster = cluster;
    known.needsOf = () => succeeded({ facts: { ...EMPTY_VM, name: vm }, diskHost: OWNER });
    stage.expect(
      !targetOf(stage.perform(new Failover(vm, known))),
      'a VM with local disks fails over',
    );
  },
  'only-the-leader-fails-over': (fresh) => {
    const stage = fresh();
    const { vm, known } = stage;
    const due = { type: 'due', hosts: [OWNER] } as const;
    const newQueue = (): FailoverQueue =>
      new FailoverQueue(known, (name) => (name === vm ? 'urgent' : 'background'));
    const tried = (queue: FailoverQueue): string =>
      queue
        .step(due)
        .flatMap((effect) => (effect.type === 'failOver' ? effect.vm : []))
        .join();
    stage.accepts({ type: 'register', vm: 'a VM', host: OWNER });
    const queue = newQueue();
    stage.expect(tried(queue) === vm, 'the urgent VM is not first');
    stage.expect(tried(queue) === '', 'two rounds run at once');
    queue.step({ type: 'tried', vm, outcome: failed(failure(COMMAND_FAILED).error) });
    const rounds = Array.from({ length: 10 }, () => tried(queue));
    stage.expect(
      rounds[0] === '' && rounds.includes(vm),
      'failed fencing is repeated at once, or never',
    );
    stage.end('stopped');
    stage.expect(tried(newQueue()) === 'a VM', 'a stopped VM fails over');
    stage.group = { ...stage.group, leader: THIRD };
    stage.expect(tried(newQueue()) === '', 'a follower begins a failover');
    stage.dead = [OWNER, THIRD];
    stage.expect(has(newQueue().step(due), 'pokeLog'), 'a dead leader is left in office');
  },
};
