/** Something that an everyday VM has, and that it must still have after every step of its life. */
import type { Qmp } from '../../../src/hypervisors/vmm/qmp.ts';
import type { Host, Hosts } from '../hosts.ts';

export interface Vm {
  readonly name: string;
  readonly seed: number;
  readonly hosts: Hosts;
  /** Where the VM was started. */
  readonly home: Host;
  /** Where it is now. */
  readonly host: Host;
}

export interface StartedVm extends Vm {
  readonly qmp: Qmp;
  readonly pid: number;
  /** A VM that does not run sends no frames, and may not have opened its disks since it arrived. */
  readonly isRunning: boolean;
}

export interface Equipment {
  readonly args: readonly string[];
  readonly sharedDisks?: readonly string[];
  /** The ids of the devices that it adds. */
  readonly devices?: readonly string[];
  readonly hasLocalDisk?: true;
  /** QEMU gets this as descriptor 3, so its operator starts it and the agent adopts it. */
  readonly descriptor?: number;
}

export interface Feature {
  readonly name: string;
  /** The root of a user namespace may neither become another user nor open a macvtap. */
  readonly needsRealRoot?: true;
  /** Prepares the files that the VM needs on its first host. */
  equip(vm: Vm): Equipment | Promise<Equipment>;
  /** What the operator sets once the VM runs. */
  tune?(vm: StartedVm): Promise<unknown>;
  /** Rejects if the VM has lost the feature. */
  check(vm: StartedVm): Promise<void> | void;
  /** What the VM left on a host although it has ended. */
  leftovers?(vm: Vm): Promise<readonly unknown[]> | readonly unknown[];
}
