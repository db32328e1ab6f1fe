import { SimQemu } from '../../sim/hypervisor/qemu/qemu.ts';
import { planted } from './planted.ts';

/**
 * Runs `body` with VMs that start a nested guest in their first round on the direct path, so that
 * only the check in the pause can notice. `hidden` keeps KVM's statistics at zero.
 */
export function withNestedGuests(statistics: 'reported' | 'hidden', body: () => void): void {
  const nesting = (run: SimQemu['run']): SimQemu['run'] =>
    function (this: SimQemu, name, args) {
      const isNesting = this.isNesting || name === 'transaction';
      if (statistics === 'hidden' && name === 'query-stats') this.isNesting = false;
      const outcome = run.call(this, name, args);
      this.isNesting = isNesting;
      return outcome;
    };
  planted(SimQemu.prototype, 'run', nesting, body);
}
