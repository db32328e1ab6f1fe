/** Records what a run reached, and says what it left untested although it may seem otherwise. */
import { DwcpError } from '../../src/util/errors.ts';
import type { Fault, FaultPlan } from '../world/fault-plan.ts';
import type { Timing } from '../world/scenario.ts';

export class Coverage {
  readonly #errors = new Map<string, number>();
  readonly #warnings = new Set<string>();

  constructor({ faults }: FaultPlan, hosts: number, { chaosUs }: Timing) {
    const named = faults.flatMap(hostsOf);
    // The other options call a host by its name. Here a name, or no host at all, fails this comparison.
    if (!named.every((index) => index >= 0)) {
      this.warn("a fault of the plan lacks a host's number, so it missed: write 1 for host-1");
    }
    // A plan keeps its meaning in a smaller cluster, so these numbers wrap around.
    if (named.some((index) => index >= hosts)) {
      this.warn(`the plan names a host that these ${hosts} do not include, so it hit another one`);
    }
    if (faults.length > 0 && faults.every(({ atUs }) => atUs >= chaosUs)) {
      this.warn('no fault happened, because all of them begin after timing.chaosUs');
    }
  }

  countError(error: unknown): void {
    if (!(error instanceof DwcpError)) return;
    this.#errors.set(error.code, (this.#errors.get(error.code) ?? 0) + 1);
  }

  warn(warning: string): void {
    this.#warnings.add(warning);
  }

  get errors(): Readonly<Record<string, number>> {
    return Object.fromEntries([...this.#errors].sort(([a], [b]) => (a < b ? -1 : 1)));
  }

  get warnings(): readonly string[] {
    return [...this.#warnings];
  }
}

function hostsOf(fault: Fault): readonly number[] {
  if (fault.kind === 'partition') return fault.side;
  if ('host' in fault) return [fault.host];
  return 'from' in fault ? [fault.from, fault.to] : [];
}
