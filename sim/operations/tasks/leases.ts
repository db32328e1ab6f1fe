/** Failures that last about as long as a lease, and what operators do to protected VMs. */
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { type Script, wait } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { LEASES_MS, type SiteProtection } from '../site/protection.ts';
import { isWhole } from './outages.ts';

type Failure = (op: Operator, host: SimHost, seconds: number) => Script<unknown>;

export function protectionOf({ site }: Operator): SiteProtection {
  return site.protection as SiteProtection;
}

/** The VM with a local disk cannot be protected, and `web` and `wiki` are at times left unprotected. */
export function* protectVms(op: Operator): Script {
  const host = op.site.world.hostAt(0);
  const { leaseMs } = protectionOf(op);
  while (!(yield* op.run(host, { type: 'set', key: 'failover.leaseMs', value: leaseMs })).ok)
    yield* op.sleep(0.3);
  for (const { name: vm } of op.site.vms)
    if ((vm !== 'web' && vm !== 'wiki') || op.chance(70))
      yield* op.run(host, { type: 'protect', vm, isWanted: true });
}

export function* changeProtection(op: Operator, { name: vm }: CatalogVm): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  if (op.chance(50)) {
    yield* op.run(at, {
      type: 'set',
      key: 'failover.leaseMs',
      value: op.pick(LEASES_MS) as number,
    });
    return;
  }
  yield* op.run(at, { type: 'protect', vm, isWanted: false });
  yield* op.sleep(0, 3);
  yield* op.run(at, { type: 'protect', vm, isWanted: true });
}

export function* outlastLease(op: Operator, { name: vm }: CatalogVm): Script {
  const host = op.hostOf(vm);
  if (host === undefined || !isWhole(op)) return;
  const { expirySeconds } = protectionOf(op);
  const seconds = op.drawUs(0.3 * expirySeconds, 1.6 * expirySeconds) / 1e6;
  yield* (op.pick(FAILURES) as Failure)(op, host, seconds);
}

const FAILURES: readonly Failure[] = [
  (op, host, seconds) => whileCutOff(op, [host], op.sleep(seconds)),
  (op, _, seconds) => whileCutOff(op, op.site.world.hosts, op.sleep(seconds)),
  (op, host, seconds) => whileCutOff(op, [host], restartAgent(op, host, seconds)),
  function* (op, host, seconds) {
    op.site.machine(host).hang(Math.round(seconds * 1e6));
    yield* op.sleep(0);
  },
  function* (op, host) {
    protectionOf(op).guardOf(host).kill();
    yield* op.sleep(0);
  },
  stopAgentInOrder,
  hangUntilReset,
  hangUntilReset,
  hangAfterLateAnswer,
  hangAfterLateAnswer,
  returnDuringClaim,
  returnDuringClaim,
];

/** Cuts each of `hosts` off from all others, but not from the storage. */
export function* whileCutOff(op: Operator, hosts: readonly SimHost[], work: Script): Script {
  const { network } = op.site.world;
  for (const { index } of hosts) network.cut([index], false, 1);
  try {
    yield* work;
  } finally {
    for (const { index } of hosts) network.cut([index], false, -1);
  }
}

export function* restartAgent(op: Operator, host: SimHost, seconds: number): Script {
  yield* op.sleep(0, seconds / 2);
  if (op.chance(50)) yield* stopAgentInOrder(op, host, 1);
  else op.site.machine(host).stopAgent(op.drawUs(0, 1));
  yield* op.sleep(seconds / 2);
}

export function* stopAgentInOrder(op: Operator, host: SimHost, seconds: number): Script {
  // The agent exits even if the operator has left by then.
  yield* wait<void>((resume) =>
    op.begin(host, { type: 'releaseLease' }, ({ ok }) => {
      if (ok) op.site.machine(host).stopAgent(Math.round(seconds * 1e6));
      resume();
    }),
  );
}

/** The VMs run for as long as a guard may let them, and nothing delays their takeover. */
function* hangUntilReset(op: Operator, host: SimHost): Script {
  const protection = protectionOf(op);
  const seconds = 1.5 * protection.expirySeconds;
  protection.guardOf(host).areVmsUnkillable = true;
  op.site.machine(host).hang(Math.round(seconds * 1e6));
  yield* whileCutOff(op, [host], op.sleep(seconds));
}

/** The agent hangs just after it has learned, almost too late, of its last committed renewal. */
function* hangAfterLateAnswer(op: Operator, host: SimHost): Script {
  const { leaseMs, lateRenewalUsByHost } = protectionOf(op);
  const lateSeconds = (0.6 * leaseMs) / 1000;
  lateRenewalUsByHost.set(host, Math.round(lateSeconds * 1e6));
  yield* awaitCommand(op, 'decided', (by, { type }) => by === host && type === 'renew');
  yield* whileCutOff(op, [host], op.sleep(lateSeconds + 0.1));
  yield* hangUntilReset(op, host);
}

/** A claim is slow to reach the log, and the owner comes back meanwhile, perhaps with a new agent. */
function* returnDuringClaim(op: Operator, owner: SimHost): Script {
  const { site } = op;
  const claim = awaitCommand(op, 'proposed', (claimant, { type }) => {
    if (type !== 'claim') return false;
    protectionOf(op).heldClaimsUntilUs.set(claimant, site.world.nowUs + op.drawUs(2, 8));
    return true;
  });
  yield* whileCutOff(op, [owner], claim);
  if (op.chance(50)) site.machine(owner).stopAgent(0);
}

/** Gives up after a while, because another fault may prevent the command. */
export function* awaitCommand(
  op: Operator,
  stage: 'proposed' | 'decided',
  isAwaited: (host: SimHost, command: OwnershipCommand) => boolean,
): Script {
  const { site } = op;
  yield* wait<void>((resume) => {
    let isWaiting = true;
    const end = (): void => {
      if (isWaiting) resume();
      isWaiting = false;
    };
    const timeoutUs = Math.round(2e6 * protectionOf(op).expirySeconds);
    site.world.schedule(site.world.nowUs + timeoutUs, 'sleep', 'operator', null, end);
    site.journal.on(stage, (host, { command }) => {
      if (isWaiting && !site.isCalm && isAwaited(host, command)) end();
    });
  });
}
