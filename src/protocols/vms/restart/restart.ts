/**
 * Restarts a VM on this host, if it should run and nobody has stopped it meanwhile. It is an ordinary
 * boot, so the VM gets a new ownership epoch from the log before its process starts.
 */
import { bootAction, hostUnavailableRefusal, restartNoLongerWantedError } from '../boot.ts';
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
  constructor(vm: string, knowledge: HostKnowledge) {
    super(vm, knowledge, TRANSITIONS);
  }

  protected advance(phase: Phase | 'new'): VmEffects<void> {
    const { vm, knowledge } = this;
    switch (phase) {
      case 'new':
        return this.enter('catchingUp', { type: 'catchUp' });
      case 'catchingUp': {
        if (!isRestartWanted(vm, knowledge)) return this.fail(restartNoLongerWantedError(vm));
        const hostRefusal = hostUnavailableRefusal(knowledge);
        if (hostRefusal !== null) return this.fail(hostRefusal);
        const spec = knowledge.bootSpec(vm, knowledge.self);
        if (!spec.ok) return this.fail(spec.error);
        return this.enter('booting', { ...bootAction(vm, spec.value, knowledge), isRestart: true });
      }
      case 'booting':
        return this.succeed();
    }
  }
}
