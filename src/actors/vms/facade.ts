/** `node.vms` and `node.domains`. Each command checks its input and runs one procedure. */

import { refuseMisspelledOptions } from '../../hypervisors/qemu/misspelled.ts';
import type { Domains } from '../../ports/domains.ts';
import type { GroupMember } from '../../ports/group/group.ts';
import type { Guarded, GuardOptions } from '../../ports/lease.ts';
import type { VmSpec, Vms } from '../../ports/vms.ts';
import { sharedDirectoriesOf } from '../../protocols/settings/table.ts';
import { Define } from '../../protocols/vms/define.ts';
import type { HostKnowledge, VmProcedureCore } from '../../protocols/vms/procedure.ts';
import { SetProtection } from '../../protocols/vms/protection/protect.ts';
import { Start } from '../../protocols/vms/start.ts';
import { Stop } from '../../protocols/vms/stop.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
import type { PendingCalls } from '../../util/pending-calls.ts';
import { toPromise } from '../../util/promised.ts';
import { call, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { validateVmSpec } from '../definitions/definition.ts';
import { CALL_OPTION_NAMES, GUARD_OPTION_NAMES } from '../embedder/call-options.ts';
import { validateGuestName } from '../options/accept.ts';
import { acceptGuard } from './call-guard.ts';
import type { VmSubsystem } from './spawn.ts';

/** Each call's options, besides those of `GuardOptions`. */
const OPTION_NAMES = {
  define: ['autostart'],
  start: ['host', 'stateIsLost'],
  stop: ['force', 'alreadyOff'],
  protect: [],
  unprotect: [],
} as const;

export function vmsFacade(
  vms: VmSubsystem,
  calls: PendingCalls,
  members: () => readonly GroupMember[],
): Vms {
  const { knowledge } = vms;
  /** Checks the options, and copies them, because the caller may change them while the call waits. */
  const runGuarded = <O extends GuardOptions, T>(
    verb: keyof typeof OPTION_NAMES,
    vm: string,
    options: O | undefined,
    work: (accepted: O) => Steps<T>,
  ): Promise<T> => {
    function* guarded(): Steps<T> {
      refuseUnknownOptions(options, [...OPTION_NAMES[verb], ...GUARD_OPTION_NAMES]);
      const copy = { ...options } as O;
      const guard = yield* acceptGuard(vms, `${verb} "${validateGuestName(vm)}"`, copy);
      return yield* work({ ...copy, ...guard });
    }
    return calls.begin((done) => runStepsWithoutClock(guarded(), done), { ...options });
  };
  const run = <T>(procedure: VmProcedureCore<T>): Steps<T> =>
    call<T>((done) => vms.run(procedure, done));
  function* protect(vm: string, guard: Guarded): Steps<void> {
    const { volumes } = vms;
    const spec = knowledge.specOf(vm);
    if (spec && volumes) yield* call<void>((done) => volumes.refuseUnsafeReplicas(vm, spec, done));
    yield* run(new SetProtection(vm, true, knowledge, guard));
  }
  return {
    list: async (options) => {
      refuseUnknownOptions(options, ['current', ...CALL_OPTION_NAMES]);
      if (options?.current)
        await calls.begin<void>((done) => vms.listings.makeCurrent(done), options);
      return toPromise((done) => vms.listings.vms(done));
    },
    define: (vm, spec, options) =>
      runGuarded('define', vm, options, ({ autostart, ifHeld }) => {
        const terms = { autostart: spec !== null && autostart === true, ...(ifHeld && { ifHeld }) };
        return run(new Define(vm, acceptSpec(spec, knowledge), knowledge, terms));
      }),
    start: (vm, options) =>
      runGuarded('start', vm, options, ({ host, stateIsLost, ifHeld }) => {
        const terms = { stateIsLost: stateIsLost === true, ...(ifHeld && { ifHeld }) };
        return run(new Start(vm, host ?? undefined, knowledge, terms));
      }),
    stop: (vm, options) =>
      runGuarded('stop', vm, options, (accepted) => run(new Stop(vm, accepted, knowledge))),
    protect: (vm, options) => runGuarded('protect', vm, options, (guard) => protect(vm, guard)),
    unprotect: (vm, options) =>
      runGuarded('unprotect', vm, options, (guard) =>
        run(new SetProtection(vm, false, knowledge, guard)),
      ),
    survival: (names) => vms.survivalOf(names, members()),
  };
}

export function domainsFacade(vms: VmSubsystem, calls: PendingCalls): Domains {
  const { domains, listings } = vms;
  return {
    unmanaged: () => vms.unmanagedDomains.list(),
    local: (which = 'all') => calls.begin((done) => domains.names(which, done)),
    list: () => toPromise((done) => listings.domains(done)),
    summaries: () => toPromise((done) => listings.domainSummaries(done)),
    objectionTo: (vm) => domains.objectionTo(vm),
  };
}

function acceptSpec(submitted: VmSpec | null, { settings }: HostKnowledge): VmSpec | null {
  const spec =
    submitted === null ? null : validateVmSpec(submitted, sharedDirectoriesOf(settings()));
  if (spec?.kind === 'qemu') refuseMisspelledOptions(spec.args);
  return spec;
}
