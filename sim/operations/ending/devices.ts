/** A file server that hangs and a fence device that lies, at a site that is otherwise healthy. */
import { SHARED_VOLUME, storageOf } from '../../hypervisor/disk/storage.ts';
import type { SimHost } from '../../world/world.ts';
import { errorTextOf } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { FENCING } from '../site/fencing-device.ts';
import { SECOND_US } from '../site/site.ts';
import { demand, holds } from './demand.ts';
import { tolerated } from './drills.ts';

/** The host refuses the VM that needs the shared volume, takes the others, and keeps its power. */
export function* hangSharedStorage(op: Operator): Script {
  const { site } = op;
  const from = op.hostOf('db');
  const to = op.pick(op.agents.filter((other) => other !== from));
  if (from === undefined || to === undefined || op.hasLocalDisk('db')) return;
  const { powerLosses } = site.machine(to);
  const migrate = (vm: string, host: SimHost, diskChoices: Record<string, string> = {}) =>
    op.run(host, { type: 'migrate', vm, options: { to: to.name, disks: 'auto', diskChoices } });
  storageOf(to).hangs.begin(SHARED_VOLUME, 3_600 * SECOND_US);
  yield* demand(op, 'hung-storage', 40, function* () {
    const outcome = yield* migrate('db', from);
    if (outcome.ok)
      site.world.violate('hung-storage', `db migrated onto the hung storage of ${to.name}`);
    const error = errorTextOf(outcome);
    return error.includes(`cannot use ${SHARED_VOLUME}`)
      ? null
      : `no refusal names the path: ${error}`;
  });
  for (const vm of ['web', 'files']) {
    yield* demand(op, 'hung-storage', 40, function* () {
      const host = op.hostOf(vm);
      if (host === undefined || host === to) return null;
      let outcome = yield* migrate(vm, host);
      // An earlier fault may have left a file that dwcp does not overwrite.
      const refusal = /written to (\S+): .*name another target/i;
      const leftover = refusal.exec(errorTextOf(outcome))?.[1];
      if (leftover !== undefined) outcome = yield* migrate(vm, host, { vda: `${leftover}.new` });
      return outcome.ok
        ? null
        : `${vm} does not migrate beside hung storage: ${errorTextOf(outcome)}`;
    });
  }
  if (site.machine(to).powerLosses > powerLosses)
    site.world.violate('hung-storage', `${to.name} was fenced because its storage hangs`);
  storageOf(to).hangs.end();
  site.world.sometimes('hung storage blocked only its own VM');
}

/**
 * A host's fence device is rewired, and says "off" whatever happens. dwcp promises nothing until
 * its next test. After that the host may hang with its VMs running, and they must not start again.
 */
export function* rewireFenceDevice(op: Operator): Script {
  const { site } = op;
  const host = op.hostOf('web');
  if (host === undefined || tolerated(op, host) === 0) return;
  const machine = site.machine(host);
  const others = site.world.hosts.filter((other) => other !== host);
  const distrusts = (at: SimHost): boolean | undefined =>
    site.agents
      .node(at)
      ?.view.fencingProblems()
      .some((text) => text.includes(`will not fence ${host.name},`));
  const until = (isDistrusted: boolean): Script => {
    const check = (): string | null => {
      const wrong = others.find((at) => distrusts(at) !== isDistrusted);
      return wrong ? `${wrong.name} misjudges the fence device of ${host.name}` : null;
    };
    return demand(op, 'fence-devices', 60, holds(op, check));
  };
  machine.hasLyingFenceDevice = true;
  yield* until(true);
  machine.hang(FENCING.afterMs * 1000 + 25 * SECOND_US);
  for (const other of others) if (op.chance(30)) site.machine(other).stopAgent(op.drawUs(0, 2));
  while (machine.isHung) yield* op.sleep(1);
  machine.hasLyingFenceDevice = false;
  yield* until(false);
  site.world.sometimes('a lying fence device was not used');
}
