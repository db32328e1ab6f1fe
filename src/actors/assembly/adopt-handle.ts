/** `node.adopt`: passes the embedder's handle of a VM or of a domain on to the node's actors. */

import type { GuestHandle, StartNodeOptions } from '../../api.ts';
import type { DomainHandle } from '../../ports/domains.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { Completion } from '../../util/errors.ts';
import type { CallOptions, PendingCalls } from '../../util/pending-calls.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { validateGuestName } from '../options/accept.ts';
import type { SpawnedNode } from './spawn.ts';

export interface AdoptHandleDependencies {
  readonly node: SpawnedNode;
  readonly calls: PendingCalls;
  readonly settings: Pick<StartNodeOptions, 'dataDir' | 'qemu' | 'directUnderKvm'>;
}

export function adoptHandle(
  { node, calls, settings }: AdoptHandleDependencies,
  handle: GuestHandle | DomainHandle,
  options: CallOptions,
): Promise<string> {
  if ('domain' in handle) {
    const adopt = (done: Completion<void>) => node.commands.adoptDomain(handle.domain, done);
    return calls.begin(adopt, options).then(() => handle.name);
  }
  const { dataDir, qemu, directUnderKvm } = settings;
  const managedGuest = node.view.guests.get(handle.name);
  if (managedGuest && handle.declareAgain?.({ dataDir, pid: managedGuest.pid }) === true)
    return Promise.resolve(handle.name);
  const open = (opened: Completion<Guest>): void =>
    completeFromPromise(() => handle.open({ dataDir, qemu, directUnderKvm }), opened);
  return calls.begin<string>((done) => {
    const name = validateGuestName(handle.name);
    handle.check?.();
    node.adoption.adopt({ name, open, adoptsProcess: handle.adoptsProcess === true }, done);
  }, options);
}
