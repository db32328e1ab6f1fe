/**
 * Restarts a VM that was defined with `--autostart` after its host has rebooted. It is an ordinary
 * boot, so the VM gets a new ownership epoch from the log before its process starts.
 */
import { bootAction, isAutostartWanted, refusalOfHost } from './boot.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
} from './procedure.ts';

type Phase = 'catchingUp' | 'booting';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

/** Also succeeds if the VM is no longer to be started. */
export class Autostart extends Procedure<Phase, void> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, known } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        if (!isAutostartWanted(vm, known)) return this.succeed();
        const closed = refusalOfHost(known);
        if (closed !== null) return this.fail(closed);
        const spec = known.bootSpec(vm, known.self);
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('booting', { ...bootAction(vm, spec.value, known), isAutostart: true });
      }
      case 'booting':
        return this.succeed();
    }
  }
}
