/** The model of `dwcp-throttle`, which slows the vCPUs until its lease expires or its agent dies. */
import { THROTTLE_LEASE_MS } from '../../../src/ports/vmm/process.ts';
import type { GuestProcess } from '../guest-process.ts';

export class SimThreadThrottle {
  readonly #process: GuestProcess;
  /** Null while the vCPUs run at full speed. */
  #untilUs: number | null = null;

  constructor(process: GuestProcess) {
    this.#process = process;
  }

  get isOn(): boolean {
    return this.#untilUs !== null;
  }

  set(percent: number): void {
    const { world, name } = this.#process.simHost;
    const untilUs = world.nowUs + THROTTLE_LEASE_MS * 1000;
    this.#untilUs = untilUs;
    this.#process.throttle(percent);
    world.sometimes('a VM was throttled');
    world.schedule(untilUs, 'lease', name, null, () => {
      if (this.#untilUs === untilUs) this.lift();
    });
  }

  lift(): void {
    if (!this.isOn) return;
    this.#untilUs = null;
    this.#process.throttle(0);
  }
}
