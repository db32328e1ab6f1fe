/** Watches the guests' serial ports on all hosts. */
import { serialFile } from '../../../bench/libvirt/cluster/domains.ts';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import { GuestHistory } from './guest-history.ts';
import { LogReader } from './log-reader.ts';
import type { Verdict } from './verdict.ts';
import { VMS, type Vm } from './vms.ts';

const READ_EVERY_MS = 100;

export class Guests {
  readonly #histories: ReadonlyMap<Vm, GuestHistory>;
  readonly #timer: NodeJS.Timeout;

  constructor(hosts: readonly LabHost[], verdict: Verdict) {
    this.#histories = new Map(VMS.map((vm) => [vm, new GuestHistory(vm.name, verdict)]));
    const ports = VMS.flatMap((vm) =>
      hosts.map((host) => ({ vm, host, reader: new LogReader(() => serialFile(host, vm.name)) })),
    );
    this.#timer = setInterval(() => {
      for (const { vm, host, reader } of ports) {
        try {
          for (const line of reader.lines()) this.of(vm).receive(host.name, line);
        } catch (error) {
          // An error in a timer would end the soak without its report and its logs.
          const why = `cannot read the serial log of ${vm.name} on ${host.name}: ${error}`;
          verdict.fail('no failed operation', why);
        }
      }
    }, READ_EVERY_MS);
  }

  of(vm: Vm): GuestHistory {
    return this.#histories.get(vm) as GuestHistory;
  }

  hostOf(vm: Vm): string {
    return this.of(vm).host ?? vm.firstHost;
  }

  close(): void {
    clearInterval(this.#timer);
  }
}
