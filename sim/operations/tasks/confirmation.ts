/** `dwcp vm confirm`, after a recovery or a restore. */
import { VM_DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import type { SimHost } from '../../world/world.ts';
import { demand } from '../ending/demand.ts';
import { errorTextOf } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { nameCurrentDisk } from './disks.ts';
import { bringUp } from './recovery.ts';

/** Whether `dwcp vm list --all` marks the VM on any host. */
export function isUnconfirmed({ site }: Operator, vm: string): boolean {
  return site.world.hosts.some((host) => {
    const definition = site.agents
      .node(host)
      ?.log.machine.documents.byKey.get(VM_DEFINITION_PREFIX + vm);
    return definition?.text.includes('"unconfirmed"');
  });
}

/** The VM must not start before. If the log lacks its newest disk, the operator names that first. */
export function* confirm(op: Operator, at: SimHost, vm: string): Script {
  const { site } = op;
  const started = yield* op.run(at, { type: 'start', vm });
  if (started.ok) site.world.violate('recovery', `${vm} started before it was confirmed`);
  site.world.sometimes(
    'an unconfirmed VM was held back',
    errorTextOf(started).includes('vm confirm'),
  );
  while (!site.isCalm && !namesNewestDisk(op, at, vm)) yield* op.sleep(0.5);
  yield* demand(op, 'recovery', 60, function* () {
    if (!op.agents.includes(at)) return `${at.name} does not answer`;
    if (!namesNewestDisk(op, at, vm)) {
      site.copies.killReleased(vm);
      // A frozen copy must be resumed or discarded first.
      if (site.copies.of(vm).length > 0)
        return (yield* bringUp(op, vm)) ?? `the log lacks the disk of ${vm}`;
      if ((yield* nameCurrentDisk(op, vm)) === undefined)
        return `the newest disk of ${vm} cannot be named`;
    }
    return errorTextOf(yield* op.run(at, { type: 'confirm', vm })) || null;
  });
}

function namesNewestDisk({ site }: Operator, at: SimHost, vm: string): boolean {
  const { last } = site.agents.log.vm(vm);
  const top = last?.block.images[0]?.path;
  const logged = site.agents.node(at)?.ownership.history(vm)?.images ?? [];
  return (
    top === undefined ||
    logged.some(({ file, host }) => file === top && (host ?? last?.host) === last?.host)
  );
}
