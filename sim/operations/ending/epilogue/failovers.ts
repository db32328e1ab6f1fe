/** What fencing owes to the VM `web`, without an operator's help. */
import type { SimHost } from '../../../world/world.ts';
import type { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';
import { FENCING } from '../../site/fencing-device.ts';
import { SECOND_US } from '../../site/site.ts';
import { setDrained } from '../../tasks/maintenance.ts';
import { demand, holds } from '../demand.ts';
import { isPbft, tolerated } from '../drills.ts';
import { hold } from './held.ts';

const VM = 'web';

/** The VM's host, if the cluster can fence it. */
function fenceableHost(op: Operator): SimHost | undefined {
  const host = op.hostOf(VM);
  return host && op.site.features.has('fencing') && tolerated(op, host) > 0 ? host : undefined;
}

function* demandRestart(op: Operator, after: string): Script {
  const check = (): string | null =>
    op.site.agents.log.vm(VM).runner === null ? `${VM} stays off after ${after}` : null;
  yield* demand(op, 'restarts', 60, holds(op, check));
}

/** The host crashes, and is back before anybody would fence it. */
export function* rebootQuickly(op: Operator): Script {
  const host = fenceableHost(op);
  if (host === undefined) return;
  op.site.machine(host).powerOff(op.drawUs(0, 1), false);
  yield* demandRestart(op, `a quick reboot of ${host.name}`);
  op.site.world.sometimes('epilogue: a VM was restarted after a quick reboot');
}

/** Both ends of a held migration lose power. The destination returns, and no other host may take the VM. */
export function* loseHeldEnds(op: Operator): Script {
  const { site } = op;
  const from = fenceableHost(op);
  const to = op.pick(op.agents.filter((other) => other !== from));
  if (from === undefined || to === undefined || isPbft(op, from)) return;
  if ((yield* hold(op, VM, from, { to: to.name })) === null) return;
  const others = op.agents.filter((host) => host !== from && host !== to);
  for (const host of others) yield* setDrained(op, from, host, true);
  site.machine(from).powerOff(0, false);
  const unlock = site.machine(from).lock();
  site.machine(to).powerOff(op.drawUs(0, 1), false);
  yield* demandRestart(op, 'its host and the destination of its held migration lost power');
  unlock();
  site.machine(from).endOutageEarly();
  for (const host of others) {
    yield* demand(op, 'maintenance', 30, function* () {
      return (yield* setDrained(op, to, host, false)) ? null : `${host.name} cannot be opened`;
    });
  }
  site.world.sometimes('epilogue: a VM failed over to its rebooted destination');
}

/**
 * The host's certificate expires, or the CRL of all the others, and then its agent restarts.
 * Simulated links have no certificates, so a partition stands for the refused handshakes.
 */
export function* expireCredentials(op: Operator): Script {
  const { agents, world } = op.site;
  const host = fenceableHost(op);
  if (host === undefined) return;
  const others = op.agents.filter((other) => other !== host);
  const expired = op.chance(50) ? [host] : others;
  const views = expired.flatMap((each) => agents.node(each)?.view ?? []);
  const until = (what: string, isSo: (at: SimHost) => boolean | undefined): Script =>
    demand(
      op,
      'epilogue',
      60,
      holds(op, () => (others.every(isSo) ? null : what)),
    );
  const seenAt = (at: SimHost) => op.members(at).find((member) => member.host === host.name);
  for (const view of views) view.credentialsExpireWithin = () => true;
  // A real host has five minutes to spread its notice.
  if (expired.includes(host))
    yield* until(
      `${host.name} gives no notice`,
      (at) => seenAt(at)?.record?.hasExpiringCredentials,
    );
  const machine = op.site.machine(host);
  const { powerLosses } = machine;
  // The next agent must not connect, so it starts behind the partition.
  machine.stopAgent(SECOND_US);
  yield* op.sleep(0.1);
  world.network.cut([host.index], false, 1);
  yield* until(`nobody misses ${host.name}`, (at) => seenAt(at)?.health === 'dead');
  yield* op.sleep(FENCING.afterMs / 1000 + 3);
  if (machine.powerLosses > powerLosses)
    world.violate('epilogue', `${host.name} was fenced because credentials had expired`);
  world.network.cut([host.index], false, -1);
  yield* until(`${host.name} is not back`, (at) => seenAt(at)?.connected === true);
  for (const view of views) view.credentialsExpireWithin = () => false;
  world.sometimes('epilogue: credentials expired');
}
