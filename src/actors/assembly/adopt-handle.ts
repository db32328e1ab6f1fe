/** `node.adopt`: passes the embedder's handle of a VM or of a domain on to the node's actors. */

import { z } from 'zod';
import type { GuestHandle, StartNodeOptions } from '../../api.ts';
import type { DomainHandle } from '../../ports/domains.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import { AdoptDomain } from '../../protocols/vms/domains/adopt.ts';
import type { Completion } from '../../util/errors.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import { path } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { CallOptions } from '../../util/pending-calls.ts';
import { completeFromPromise, toPromise } from '../../util/promised.ts';
import { runStepsWithoutClock } from '../../util/steps.ts';
import { CALL_OPTION_NAMES } from '../embedder/call-options.ts';
import { validateGuestName } from '../options/accept.ts';
import type { NodeActors } from './node-actors.ts';

export async function adoptHandle(
  { view, adoption, vms, calls }: NodeActors,
  settings: Pick<StartNodeOptions, 'dataDir' | 'qemu' | 'directUnderKvm'>,
  handle: GuestHandle | DomainHandle,
  options: CallOptions,
): Promise<string> {
  refuseUnknownOptions(options, CALL_OPTION_NAMES);
  if ('domain' in handle) {
    const adopt = (done: Completion<void>): void => {
      refuseUnknownOptions(handle.domain, ['name', 'sharedDisks', 'autostart', 'disksAreCurrent']);
      validateGuestName(handle.domain.name);
      validateInput(z.array(path), 'sharedDisks', handle.domain.sharedDisks ?? []);
      vms.run(new AdoptDomain(handle.domain, vms.knowledge), done);
    };
    return calls.begin(adopt, options).then(() => handle.name);
  }
  const { dataDir, qemu, directUnderKvm } = settings;
  const open = (opened: Completion<Guest>): void =>
    completeFromPromise(async () => {
      const described = await handle.describeQemu?.();
      const search = described && vms.writers.finder.beforeQemuAdoption(handle.name, described);
      if (search) await toPromise<void>((done) => runStepsWithoutClock(search, done));
      return handle.open({ dataDir, qemu, directUnderKvm });
    }, opened);
  const adopt = (): Promise<string> =>
    calls.begin<string>((done) => {
      const name = validateGuestName(handle.name);
      handle.check?.();
      adoption.adopt({ name, open, adoptsProcess: handle.adoptsProcess === true }, done);
    }, options);
  const managedGuest = view.guests.get(handle.name);
  const declaring = managedGuest && handle.declareAgain?.({ dataDir, pid: managedGuest.pid });
  return declaring?.then((isDeclared) => (isDeclared ? handle.name : adopt())) ?? adopt();
}
