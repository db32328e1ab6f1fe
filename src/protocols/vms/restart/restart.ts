/**
 * Restarts a VM on this host, if it should run and nobody has stopped it meanwhile. It is an ordinary
 * boot, so the VM gets a new ownership epoch from the log before its process starts.
 */
import { bootAction, notWanted, refusalOfHost } from '../boot.ts';
import {
  type HostKnowledge,
  Procedure,
  type ProcedureTransitions,
  type VmEffects,
} from '../procedure.ts';
import { isRestartWanted } from './wanted.ts';

type Phase = 'catchingUp' | 'booting';

const TRANSITIONS: ProcedureTransitions<Phase> = {
  new: ['catchingUp'],
  catchingUp: ['booting', 'ended'],
  booting: ['ended'],
  ended: [],
};

export class Restart extends Procedure<Phase, void> {
  constructor(vm: string, known: HostKnowledge) {
    super(vm, known, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, known } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        if (!isRestartWanted(vm, known)) return this.fail(notWanted(vm));
        const closed = refusalOfHost(known);
        if (closed !== null) return this.fail(closed);
        const spec = known.bootSpec(vm, known.self);
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('booting', { ...bootAction(vm, spec.value, known), isRestart: true });
      }
      case 'booting':
        return this.succeed();
    }
  }
}
