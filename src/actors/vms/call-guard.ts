/** The first check of a call's `ifHeld`. The check that counts is the log's, when the call takes effect. */
import type { GuardOptions } from '../../ports/lease.ts';
import { guardRefusal } from '../../protocols/ownership/guards.ts';
import { call, type Steps } from '../../util/steps.ts';
import { copyLeaseOrThrow } from '../embedder/elections/term.ts';
import { validateGuard } from '../options/accept.ts';
import type { VmSubsystem } from './spawn.ts';

/**
 * It keeps the lease from a host that would ignore it, and tells a deposed caller so, instead of
 * whatever its successor has made of the VM.
 */
export function* acceptGuard(
  vms: VmSubsystem,
  what: string,
  options: GuardOptions,
): Steps<Pick<GuardOptions, 'ifHeld'>> {
  const lease = validateGuard(options);
  if (lease === undefined) return {};
  const ifHeld = copyLeaseOrThrow(what, lease);
  yield* call<void>((done) => vms.listings.makeCurrent(done));
  const refusal = guardRefusal(what, ifHeld, vms.knowledge.log());
  if (refusal !== null) throw refusal;
  return { ifHeld };
}
