/**
 * Gets a VM running with `vm start` and the advice in its errors, without asserting anything false.
 */
import type { ClaimReceipt } from '../../../src/api.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import { runFenced, whileFenced } from '../operator/fencing.ts';
import { errorTextOf, hostNamedInError, needsConsent, otherVoters } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { clearStaleMark, isBeyondTheLog, nameCurrentDisk } from './disks.ts';

const ATTEMPTS = 4;
/** In a refused start, this precedes the host that has a process of the VM. */
const BEFORE_HOLDER = '(?:runs|frozen copy) on';

/** Returns null once the VM was started or runs, and otherwise the last error. */
export function* bringUp(op: Operator, vm: string, first?: SimHost): Script<string | null> {
  let at = first ?? op.pick(op.agents);
  let host = op.chance(40) ? op.pick(op.agents)?.name : undefined;
  let obstacle = 'no agent answers';
  for (let attempt = 0; attempt < ATTEMPTS && at !== undefined; attempt += 1) {
    const started = yield* op.run(at, { type: 'start', vm, ...(host && { host }) });
    if (started.ok) return null;
    obstacle = errorTextOf(started);
    host = undefined;
    const holder = hostNamedInError(op, BEFORE_HOLDER, started);
    if (holder !== null && !isFrozen(op, holder, vm)) return null;
    at = yield* followAdvice(op, vm, at, started);
  }
  return obstacle;
}

/** Returns the host at which to try again. */
function* followAdvice(
  op: Operator,
  vm: string,
  at: SimHost,
  refusal: Outcome<unknown>,
): Script<SimHost | undefined> {
  const holder = hostNamedInError(op, BEFORE_HOLDER, refusal);
  const dead = holder === null ? hostNamedInError(op, '--from', refusal) : op.ownerOf(holder, vm);
  if (holder !== null && dead === holder)
    return (yield* decideCopy(op, vm, holder)).ok ? at : undefined;
  if (dead !== null) {
    const isLost = holder === null || op.listed(dead, vm) === null;
    return isLost ? yield* takeOver(op, vm, dead) : undefined;
  }
  if (errorTextOf(refusal).includes('was released, and is still running')) {
    // Most operators leave it running while the faults last, so that those can hit it.
    if (!op.site.isCalm && op.chance(70)) return undefined;
    op.site.copies.killReleased(vm);
    return at;
  }
  if (errorTextOf(refusal).includes('End that process first')) {
    op.site.copies.killForgotten(op.site.copies.of(vm));
    return at;
  }
  if (isBeyondTheLog(op, vm, refusal)) return yield* nameCurrentDisk(op, vm);
  if (errorTextOf(refusal).includes('--already-off')) return yield* declareOff(op, vm, at, refusal);
  return (
    hostNamedInError(op, '(?:agent of|are on|VM on|\\.raw on)', refusal) ??
    clearStaleMark(op, vm, refusal)
  );
}

/** Fences `dead` and claims the VM, perhaps long after another operator has done so. Returns the claimant. */
export function* takeOver(op: Operator, vm: string, dead: SimHost): Script<SimHost | undefined> {
  function* claimLate(): Script<SimHost | undefined> {
    if (!op.site.isCalm && op.chance(35)) yield* op.sleep(1, 12);
    const holder = op.agents.find((host) => isFrozen(op, host, vm));
    const at = holder !== undefined && op.chance(85) ? holder : op.pick(op.agents);
    return at !== undefined && (yield* claim(op, vm, dead, at)).ok ? at : undefined;
  }
  return yield* whileFenced(op, dead, claimLate());
}

/** For use within `whileFenced`. */
export function* claim(
  op: Operator,
  vm: string,
  dead: SimHost,
  at: SimHost,
): Script<Outcome<ClaimReceipt>> {
  const discardCopy = op.chance(20);
  // In this case the log knows that the copy is outdated, and must reject `--resume-copy`.
  const resumeCopy = !discardCopy && op.site.hasRunAtOwner(at, vm) && op.chance(30);
  const isNamed = op.chance(60);
  const command = () => {
    const from = isNamed || !isGuarded(op, vm, dead, at) ? { from: dead.name } : {};
    return { type: 'claim', vm, discardCopy, resumeCopy, ...from } as const;
  };
  let claimed = yield* runFenced(op, at, dead, command());
  for (const voter of needsConsent(claimed) ? otherVoters(op, at) : []) {
    // A vouch does not name the old owner, so the operator checks the owner first.
    if (op.ownerOf(voter, vm) !== dead) break;
    const change = { type: 'vouch', vm, host: at.name } as const;
    yield* runFenced(op, voter, dead, { type: 'group', change });
    claimed = yield* runFenced(op, at, dead, command());
    if (!needsConsent(claimed)) break;
  }
  return claimed.ok && claimed.value.isCopyUndecided ? yield* decideCopy(op, vm, at) : claimed;
}

/**
 * Resumes or discards the frozen copy on `at`. The operator knows from the VM's service whether it
 * has run elsewhere since.
 */
function* decideCopy(op: Operator, vm: string, at: SimHost): Script<Outcome<ClaimReceipt>> {
  const resumeCopy = op.site.agents.log.vm(vm).last?.host === at.name && op.chance(70);
  return yield* op.run(at, {
    type: 'claim',
    vm,
    from: at.name,
    resumeCopy,
    discardCopy: !resumeCopy,
  });
}

/**
 * A claim without `--from` is guaranteed safe only while the log still names the dead host. After
 * that no agent can know which host the operator means, so the operator always passes `--from`.
 */
function isGuarded(op: Operator, vm: string, dead: SimHost, at: SimHost): boolean {
  const ownership = op.site.agents.node(at)?.ownership;
  return (
    ownership?.get(vm)?.owner === dead.name || ownership?.history(vm)?.claimedFrom === dead.name
  );
}

/**
 * Looks for the VM's process on its owner before using `--already-off`. The operator kills a
 * process whose records were lost. While any other process lives, the operator leaves it to its
 * agent and declares nothing. The same goes for a start that a crash has interrupted.
 */
function* declareOff(
  op: Operator,
  vm: string,
  at: SimHost,
  refusal: Outcome<unknown>,
): Script<SimHost | undefined> {
  const { copies } = op.site;
  const owner = op.ownerOf(at, vm);
  if (owner === null || !op.agents.includes(owner)) return undefined;
  if (errorTextOf(refusal).includes('may still run') && op.site.starts.isUnfinished(owner, vm))
    return undefined;
  const found = copies.on(owner).filter(({ process }) => process.vm === vm);
  if (found.some((copy) => !copy.isForgotten || copies.isListed(copy))) return undefined;
  for (const copy of found) copies.kill(copy);
  return (yield* op.run(owner, { type: 'alreadyOff', vm })).ok ? at : undefined;
}

function isFrozen(op: Operator, host: SimHost, vm: string): boolean {
  const state = op.listed(host, vm)?.state;
  return state === 'fenced' || state === 'outcomeUnknown';
}
