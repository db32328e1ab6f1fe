/** What maintenance promises at a calm site: drains end, and autostart follows a reboot until a stop. */
import { withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { memorySpec } from '../site/catalog.ts';
import { setDrained } from '../tasks/maintenance.ts';
import { demand, holds } from './demand.ts';

export function* reopenHosts(op: Operator): Script {
  const { hosts } = op.site.world;
  for (const host of hosts) {
    yield* demand(op, 'maintenance', 30, function* () {
      const at = op.pick(op.agents.filter(({ name }) => op.status(host)?.voters.includes(name)));
      const isOpen = at !== undefined && (yield* setDrained(op, at, host, false));
      const isSeen = !op.members(host).some((each) => each.host === host.name && each.isDrained);
      return isOpen && isSeen ? null : `${host.name} cannot be opened`;
    });
  }
}

/** Needs `web` running, and may leave it stopped. */
export function* rebootDrill(op: Operator): Script {
  const { copies, world } = op.site;
  const host = op.hostOf('web');
  if (host === undefined) return;
  const spec = memorySpec(world.nowUs);
  if (!(yield* withConsent(op, host, { type: 'define', vm: 'web', spec, autostart: true })).ok)
    return;
  const epoch = op.listed(host, 'web')?.epoch ?? 0;
  const isStopped = op.chance(30);
  if (op.chance(40)) {
    for (const copy of copies.of('web')) copies.kill(copy);
    yield* op.sleep(0.5);
  }
  if (isStopped && !(yield* op.run(host, { type: 'stop', vm: 'web', force: true })).ok) return;
  op.site.machine(host).powerOff(0, false);
  if (isStopped) {
    yield* op.sleep(15);
    if (copies.of('web').length > 0) world.violate('autostart', 'web started after its stop');
    return;
  }
  const check = (): string | null => {
    const again = op.agents.some((each) => (op.listed(each, 'web')?.epoch ?? 0) > epoch);
    return again ? null : `web does not run in a new epoch after the reboot of ${host.name}`;
  };
  yield* demand(op, 'autostart', 60, holds(op, check));
  world.sometimes('autostart followed a reboot', true);
}
