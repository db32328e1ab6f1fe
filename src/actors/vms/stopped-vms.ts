/** What the node needs of the cluster's VMs to migrate one that is stopped. */

import type { StoppedHypervisor } from '../../hypervisors/stopped/hypervisor.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import {
  AwaitUnregistered,
  FindStoppedVm,
  type FoundStoppedVm,
} from '../../protocols/vms/stopped/departure.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import type { StoppedVmAccess } from '../node/options.ts';
import type { VmAdopter } from './adoption.ts';
import type { VmSubsystem } from './spawn.ts';

/** `parts` is a function, because they are built on the node. */
export function stoppedVmAccess(
  driver: StoppedHypervisor,
  parts: () => { readonly vms: VmSubsystem; readonly adoption: VmAdopter },
): StoppedVmAccess {
  function* find(vm: string): Steps<FoundStoppedVm & { readonly guest: Guest }> {
    const { vms } = parts();
    const found = yield* call<FoundStoppedVm>((done) =>
      vms.run(new FindStoppedVm(vm, vms.knowledge), done),
    );
    yield* vms.startChecks.checkDisksAndWriters(vm, found.logged.spec);
    return { ...found, guest: yield* call<Guest>((done) => driver.inspect(found.logged, done)) };
  }
  return {
    *inspect(vm) {
      return (yield* find(vm)).guest;
    },
    *register(vm) {
      const { guest, plan } = yield* find(vm);
      const open = (done: Completion<Guest>): void => done(succeeded(guest));
      yield* call<string>((done) => parts().adoption.adopt({ name: vm, plan, open }, done));
      return guest;
    },
    noteDeparture: (vm) => {
      const spec = parts().vms.knowledge.specOf(vm);
      if (spec !== null) driver.noteDeparture(vm, spec);
    },
    awaitUnregistered: (vm, done) => {
      const { vms } = parts();
      vms.run(new AwaitUnregistered(vm, vms.knowledge), done);
    },
  };
}
