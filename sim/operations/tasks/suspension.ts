/** Suspensions of failover among the faults: an operator's, and those of agents that stop. */
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import {
  awaitCommand,
  outlastLease,
  protectionOf,
  stopAgentInOrder,
  whileCutOff,
} from './leases.ts';
import { isWhole } from './outages.ts';

type Circumstance = (op: Operator, vm: CatalogVm, owner: SimHost) => Script;

const CIRCUMSTANCES: readonly Circumstance[] = [
  function* duringFailure(op, vm) {
    op.meanwhile(outlastLease(op, vm));
    yield* op.sleep(0, 2);
    yield* whileSuspended(op, op.sleep(0, protectionOf(op).expirySeconds));
  },
  // The owner hears of the suspension, but cannot commit the end of its lease.
  function* beforeOwnerDisarms(op, _, owner) {
    op.meanwhile(whileSuspended(op, op.sleep(0, 1), owner));
    yield* awaitCommand(op, 'decided', (__, { type }) => type === 'suspend');
    yield* op.sleep(0, 0.05);
    yield* whileCutOff(op, [owner], op.sleep(2 * protectionOf(op).expirySeconds));
  },
  // A claim that was proposed before the suspension reaches the log after it.
  function* duringClaim(op, _, owner) {
    function* suspendAsClaimed(): Script {
      yield* awaitCommand(op, 'proposed', (claimant, { type }) => {
        if (type !== 'claim') return false;
        protectionOf(op).heldClaimsUntilUs.set(claimant, op.site.world.nowUs + op.drawUs(1, 3));
        return true;
      });
      yield* whileSuspended(op, op.sleep(3), owner);
    }
    yield* whileCutOff(op, [owner], suspendAsClaimed());
  },
];

export function* suspendFailover(op: Operator, vm: CatalogVm): Script {
  const owner = op.hostOf(vm.name);
  if (owner === undefined || !isWhole(op)) return;
  yield* (op.pick(CIRCUMSTANCES) as Circumstance)(op, vm, owner);
}

/** Most agents stop at about the same time, so that one of them costs the quorum. */
export function* stopAgentsTogether(op: Operator): Script {
  if (!isWhole(op)) return;
  const seconds = op.drawUs(1, protectionOf(op).expirySeconds) / 1e6;
  for (const host of op.agents.filter(() => op.chance(70))) {
    op.meanwhile(stopAgentInOrder(op, host, seconds));
    yield* op.sleep(0, 0.5);
  }
}

/** Gives the commands on any host but `avoided`. Either may fail, and take effect later. */
export function* whileSuspended(op: Operator, work: Script, avoided?: SimHost): Script {
  yield* setSuspended(op, true, avoided);
  yield* work;
  yield* setSuspended(op, false, avoided);
}

/** Returns null on success, and otherwise the obstacle. */
export function* setSuspended(
  op: Operator,
  isSuspended: boolean,
  avoided?: SimHost,
): Script<string | null> {
  const at = op.pick(op.agents.filter((host) => host !== avoided));
  if (at === undefined) return 'no agent answers';
  const answer = yield* op.run(at, { type: isSuspended ? 'suspendFailover' : 'resumeFailover' });
  return answer.ok ? null : answer.error.message;
}
