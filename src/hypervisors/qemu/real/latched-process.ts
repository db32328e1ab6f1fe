/** A real QEMU behind its parking latch, for the code that queries it with promises. */
import type { Clock } from '../../../ports/clock.ts';
import { parkedError } from '../../../protocols/vms/parking.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { LatchedProcess } from '../guest/latched-process.ts';
import type { RealQemuProcess } from '../process.ts';

export class RealLatchedProcess extends LatchedProcess {
  readonly runDirectory: string;
  readonly #qemu: RealQemuProcess;

  constructor(qemu: RealQemuProcess, clock: Clock) {
    super(qemu, clock, (run) => void setImmediate(run));
    this.runDirectory = qemu.runDirectory;
    this.#qemu = qemu;
  }

  /** Each query checks the latch, because parking may begin in the middle of an inspection. */
  async qmp(): Promise<QmpClient> {
    const qmp = await this.#qemu.qmp();
    return {
      ask: (command, args) =>
        this.parking.isLatched
          ? Promise.reject(parkedError(this.reference.name, 'reach'))
          : qmp.ask(command, args),
    };
  }
}
