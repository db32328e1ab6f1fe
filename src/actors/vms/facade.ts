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
import type { PendingCalls } from '../../util/pending-calls.ts';
import { toPromise } from '../../util/promised.ts';
import { call, runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { validateVmSpec } from '../definitions/definition.ts';
import { validateGuestName } from '../options/accept.ts';
import { acceptGuard } from './call-guard.ts';
import type { VmSubsystem } from './spawn.ts';

type GuardedProcedure<T> = (guard: Guarded) => VmProcedureCore<T>;

export function vmsFacade(
  vms: VmSubsystem,
  calls: PendingCalls,
  members: () => readonly GroupMember[],
): Vms {
  const { knowledge } = vms;
  const run = <T>(procedure: () => VmProcedureCore<T>): Promise<T> =>
    calls.begin((done) => vms.run(procedure(), done));
  function* guarded<T>(
    verb: string,
    vm: string,
    options: GuardOptions,
    procedure: GuardedProcedure<T>,
  ): Steps<T> {
    const guard = yield* acceptGuard(vms, `${verb} "${validateGuestName(vm)}"`, options);
    return yield* call<T>((done) => vms.run(procedure(guard), done));
  }
  const runGuarded = <T>(
    verb: string,
    vm: string,
    options: GuardOptions,
    procedure: GuardedProcedure<T>,
  ): Promise<T> =>
    calls.begin(
      (done) => runStepsWithoutClock(guarded(verb, vm, options, procedure), done),
      options,
    );
  function* protect(vm: string): Steps<void> {
    const { volumes } = vms;
    const spec = knowledge.specOf(vm);
    if (spec && volumes) yield* call<void>((done) => volumes.refuseUnsafeReplicas(vm, spec, done));
    yield* call<void>((done) => vms.run(new SetProtection(vm, true, knowledge), done));
  }
  return {
    list: async (options) => {
      if (options?.current)
        await calls.begin<void>((done) => vms.listings.makeCurrent(done), options);
      return toPromise((done) => vms.listings.vms(done));
    },
    define: (vm, spec, options) => {
      const autostart = spec !== null && options?.autostart === true;
      return runGuarded(
        'define',
        vm,
        { ...options },
        (guard) => new Define(vm, acceptSpec(spec, knowledge), knowledge, { autostart, ...guard }),
      );
    },
    start: (vm, options) => {
      const { host, stateIsLost } = options ?? {};
      const consent = { stateIsLost: stateIsLost === true };
      return runGuarded(
        'start',
        vm,
        { ...options },
        (guard) => new Start(vm, host ?? undefined, knowledge, { ...consent, ...guard }),
      );
    },
    stop: (vm, options) => {
      const copy = { ...options };
      return runGuarded(
        'stop',
        vm,
        copy,
        (guard) => new Stop(vm, { ...copy, ...guard }, knowledge),
      );
    },
    protect: (vm) =>
      calls.begin((done) => runStepsWithoutClock(protect(validateGuestName(vm)), done)),
    unprotect: (vm) => run(() => new SetProtection(validateGuestName(vm), false, knowledge)),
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
