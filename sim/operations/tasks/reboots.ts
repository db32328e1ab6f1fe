/** Orderly shutdowns and reboots, as systemd runs them. */

import { pressPowerButtons } from '../../../src/hypervisors/qemu/guest/power-buttons.ts';
import type { ShutdownProgress } from '../../../src/ports/shutdown.ts';
import { unmanagedQemus } from '../../hypervisor/qemu/unmanaged-qemus.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { SHUTDOWN_TIMEOUT_MS } from '../site/site.ts';
import { migrate } from './migrations.ts';
import { pauseAWhile } from './monitor.ts';
import { isWhole } from './outages.ts';

/** One host goes down, often while the VM is paused or on its way from or to that host. */
export function* rebootInOrder(op: Operator, vm: CatalogVm): Script {
  const host = op.chance(70) ? op.hostOf(vm.name) : op.pick(op.agents);
  if (host === undefined || !isWhole(op)) return;
  const meanwhile = op.pick([migrate, pauseAWhile, null]);
  if (meanwhile) perform(op.site.world, meanwhile(op, vm), () => {});
  yield* op.sleep(0, 0.2);
  if (op.chance(20)) yield* shutDownWithoutAgent(op, host, op.drawUs(0, 6));
  else yield* shutDownHost(op, host, op.chance(30), op.drawUs(0, 20));
}

export function* rebootAllInOrder(op: Operator): Script {
  for (const host of op.agents) {
    perform(op.site.world, shutDownHost(op, host, false, op.drawUs(0, 6)), () => {});
  }
  yield* op.sleep(8);
}

/** Null if a fault came in between. The host goes down either way, for `offUs`. */
export function* shutDownHost(
  op: Operator,
  host: SimHost,
  isPowerOff: boolean,
  offUs: number,
): Script<ShutdownProgress | null> {
  const { site } = op;
  const { isCalm } = site;
  const machine = site.machine(host);
  const { powerLosses } = machine;
  try {
    // An agent that dies is replaced, and begins again.
    while (site.isCalm === isCalm && machine.powerLosses === powerLosses) {
      const asked = yield* op.run(host, { type: 'prepareShutdown', isPowerOff });
      yield* op.sleep(0.25);
      if (!asked.ok || !asked.value.isOver) continue;
      if (site.protection !== null) yield* op.run(host, { type: 'releaseLease' });
      return asked.value;
    }
    return null;
  } finally {
    machine.powerOff(site.isCalm === isCalm ? offUs : 0, op.chance(50));
    const mountDelayUs = op.drawUs(0, 4);
    // Only the hosts of such a site have mounts that their agents can check.
    if (site.features.has('reboots')) machine.delayMounts(mountDelayUs);
  }
}

/** The agent dies, and no other can start. The host goes down for `offUs`. */
export function* shutDownWithoutAgent(op: Operator, host: SimHost, offUs: number): Script {
  const { site } = op;
  const machine = site.machine(host);
  if (!op.agents.includes(host)) return;
  const unlock = machine.lock();
  machine.stopAgent(0);
  machine.shutdownSinceUs ??= site.world.nowUs;
  // The command is a process of its own, which faults strike as they do an agent.
  host.restart();
  let isOver = false;
  pressPowerButtons(unmanagedQemus(site.agents.guests(host)), SHUTDOWN_TIMEOUT_MS, () => {
    isOver = true;
    site.journal.record('buttonsPressed', host, null);
  });
  try {
    while (!isOver && host.up) yield* op.sleep(0.25);
  } finally {
    machine.powerOff(offUs, op.chance(50));
    unlock();
  }
}
