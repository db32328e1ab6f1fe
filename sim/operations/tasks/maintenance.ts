/** Draining a host, rebooting it and restoring it. The VM `web` has autostart at such a site. */
import type { SimHost } from '../../world/world.ts';
import { withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { isWhole } from './outages.ts';
import { runPlan } from './plans.ts';

/** `dwcp host drain`, perhaps a reboot, and `dwcp host restore`. */
export function* maintainHost(op: Operator, vm: string): Script {
  const host = op.hostOf(vm);
  const at = op.pick(op.agents);
  if (host === undefined || at === undefined) return;
  if (!(yield* setDrained(op, at, host, true))) return;
  yield* runPlan(op, at, { type: 'evacuate', subject: host.name });
  if (op.chance(50) && isWhole(op)) op.site.machine(host).powerOff(op.drawUs(0, 6), false);
  yield* op.sleep(0, 6);
  const later = op.pick(op.agents);
  if (later === undefined || !(yield* setDrained(op, later, host, false))) return;
  yield* runPlan(op, later, { type: 'restore', subject: host.name });
}

/** The host loses power and boots again. Nobody starts its VMs. */
export function* rebootHost(op: Operator, vm: string): Script {
  const host = op.hostOf(vm);
  if (host === undefined || !isWhole(op)) return;
  op.site.machine(host).powerOff(op.drawUs(0, 3), false);
  yield* op.sleep(0, 8);
}

export function* setDrained(
  op: Operator,
  at: SimHost,
  { name: host }: SimHost,
  isDrained: boolean,
): Script<boolean> {
  return (yield* withConsent(op, at, { type: 'setDrained', host, isDrained })).ok;
}
