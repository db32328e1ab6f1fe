/** A protected domain outlives the shutdown of a host without a quorum, unless it fails over. */
import {
  hasFilledDisk,
  type MemoryImage,
  savedProcessOf,
} from '../../hypervisor/libvirt/memory-files.ts';
import type { SimHost } from '../../world/world.ts';
import type { Copy } from '../journal.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { type CatalogVm, mayRunOn } from '../site/catalog.ts';
import { protectionOf } from '../tasks/leases.ts';
import { shutDownWithoutQuorum } from '../tasks/power-failure.ts';
import { shutDownHost } from '../tasks/reboots.ts';
import { demand, holds } from './demand.ts';
import { tolerated } from './drills.ts';

const CHECKER = 'saved-memory';
/** For an election, late mounts and the boot. */
const RECOVERY_SECONDS = 40;

export function* savedMemoryDrill(op: Operator): Script {
  const { site } = op;
  // A VM may just have started, or still have a longer lease from before the setting was lowered.
  yield* op.sleep(protectionOf(op).expirySeconds);
  const entry = op.pick(site.vms.filter(({ name }) => isCoveredDomain(op, name)));
  const copy = entry && runnerOf(op, entry.name);
  if (!entry || !copy) return;
  const host = copy.process.simHost;
  const mayFailOver =
    tolerated(op, host) > 0 && op.agents.some((other) => other !== host && mayRunOn(entry, other));
  yield* shutDownWithoutQuorum(op, host);
  if (mayFailOver && op.chance(50)) yield* returnAfterFailover(op, entry, host);
  else yield* returnFirst(op, copy);
  for (const machine of site.machines) machine.endOutageEarly();
}

function* returnFirst(op: Operator, { process }: Copy): Script {
  const { site } = op;
  const { vm, simHost } = process;
  const wasSaved = imagesOn(op, simHost).some(({ source }) => source === process);
  // Ceph's lock cannot be released from a process that cannot be traced, so that VM is killed.
  const isExcused = process.block.isUntraceable || hasFilledDisk(process);
  if (!wasSaved && !isExcused) site.world.violate(CHECKER, `${vm} was not saved`);
  site.machine(simHost).endOutageEarly();
  yield* op.sleep(5);
  for (const machine of site.machines) machine.endOutageEarly();
  const runner = yield* untilItRuns(op, vm);
  if (wasSaved && savedProcessOf(runner.process) !== process)
    site.world.violate(CHECKER, `${vm} has lost its saved memory`);
}

/** The VM then goes down with its new host, so that the old one may get it back. */
function* returnAfterFailover(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const { site } = op;
  for (const machine of site.machines) if (machine.host !== host) machine.endOutageEarly();
  const successor = (yield* untilItRuns(op, vm)).process.simHost;
  site.world.sometimes('a VM failed over while its memory was saved');
  site.machine(host).endOutageEarly();
  yield* op.sleep(10);
  yield* shutDownHost(op, successor, true, op.drawUs(40, 60));
  yield* untilItRuns(op, vm);
  const leftover = (): string | null =>
    imagesOn(op, host).some(({ source }) => source.vm === vm)
      ? `${host.name} keeps outdated memory of ${vm}`
      : null;
  yield* demand(op, CHECKER, RECOVERY_SECONDS, holds(op, leftover));
}

function* untilItRuns(op: Operator, vm: string): Script<Copy> {
  const problem = (): string | null => (runnerOf(op, vm) ? null : `${vm} does not run again`);
  const seconds = 2 * protectionOf(op).expirySeconds + RECOVERY_SECONDS;
  yield* demand(op, CHECKER, seconds, holds(op, problem));
  return runnerOf(op, vm) as Copy;
}

function runnerOf({ site }: Operator, vm: string): Copy | undefined {
  return site.copies.of(vm).find(({ process }) => process.isExecuting);
}

function isCoveredDomain(op: Operator, vm: string): boolean {
  const process = runnerOf(op, vm)?.process;
  const log = process && op.site.agents.node(process.simHost)?.log;
  return process?.kind === 'libvirt' && log?.machine.hostLeases.covers(vm) === true;
}

function imagesOn({ site }: Operator, host: SimHost): readonly MemoryImage[] {
  return [...(site.libvirt?.on(host).daemon.memoryFiles.imageByPath.values() ?? [])];
}
