/** The `StoppedVmHost` of a simulated host. It knows only the built-in test VM, which has no files. */
import { answerLater } from '../../src/hypervisors/stopped/no-memory.ts';
import type { StoppedVm, StoppedVmHost } from '../../src/ports/stopped-vm.ts';
import { DwcpError, failed } from '../../src/util/errors.ts';
import type { SimHost } from '../world/world.ts';

const WITHOUT_FILES: StoppedVm = { definition: { kind: 'memory' }, files: [], images: [] };

export function simStoppedVmHost({ clock }: SimHost): StoppedVmHost {
  return {
    inspect: ({ name, spec }, done) => {
      if (spec.kind === 'memory') return answerLater(clock, done, WITHOUT_FILES);
      const error = new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        `"${name}" is stopped, and the files of a stopped VM are not simulated`,
        { hint: 'Start it first.' },
      );
      clock.setTimer(clock.nowUs(), () => done(failed(error)));
    },
    send: (_name, _options, rest, done) => answerLater(clock, done, rest),
    admit: (_description, done) => answerLater(clock, done, undefined),
    check: (_description, done) => answerLater(clock, done, null),
    receive: (_options, rest, done) => answerLater(clock, done, rest),
    settle: (_name, _vm, _arrived, done) => answerLater(clock, done, undefined),
    noteDeparture: () => {},
    retire: (_name, _vm, done) => answerLater(clock, done, undefined),
  };
}
