/**
 * Verifies the destination's pages against the memory of the paused source VM. In `strict` mode
 * this happens before the switchover, and a difference aborts the migration. In `after` mode the VM
 * already runs at the destination, which pauses it on a difference; see difference.ts.
 */

import type { Digests } from '../../../ports/memory.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { checkDigestsComplete, totalPageCount } from '../digest-runs.ts';
import { protocolViolation } from '../errors.ts';
import { regionIndexAt, strictEndPageOf } from '../page-space.ts';
import { HEAD_START_US, type MigrationMessage } from '../types.ts';
import { abortAndResumeVm, beginAbort } from './abort.ts';
import {
  digestPiecePageCountAt,
  sendDigestBlocks,
  UNSENT_DIGEST_PIECES_MAX,
} from './digest-blocks.ts';
import { freezeForSwitchover } from './freeze.ts';
import { destroySource, destroySourceWhenIdle, keepFrozenCopy } from './settlement.ts';
import { peerUnreachableError, type SourceState } from './state.ts';
import type { SourceMigrationSpec } from './types.ts';

type VerifyResult = MigrationMessage & { type: 'verifyResult' };

/**
 * How long to wait for the destination's next verification result. After the commit, a timeout only
 * skips the verification, because the VM already runs elsewhere.
 */
export const VERIFY_TIMEOUT_US = 120_000_000;
/**
 * A shorter timeout for comparing the two hosts' pages, used if the link broke after the VM was
 * frozen. The destination may then have given up comparing and never answer. The source should not
 * wait long, because the VM cannot migrate back while its old process is kept here.
 */
const VERIFY_AFTER_OUTAGE_TIMEOUT_US = 5_000_000;

/** The assumed rate at which both hosts hash memory, including first-touch page faults. */
const COMPARED_BYTES_PER_MS = 500_000;
/**
 * The share of the downtime limit that verification may use. The rest is for the last pages, the
 * device state and the commit.
 */
const COMPARISON_DOWNTIME_FRACTION = 0.5;

/** Whether the default verification fits into the downtime. */
export function mayVerifyBeforeSwitchover({ parameters, asked }: SourceMigrationSpec): boolean {
  const comparisonDurationMs = parameters.memoryBytes / COMPARED_BYTES_PER_MS;
  const fitsDowntime =
    comparisonDurationMs <= parameters.maxDowntimeMs * COMPARISON_DOWNTIME_FRACTION;
  return parameters.verify === 'after' && asked?.verify === undefined && fitsDowntime;
}

export function startStrictVerification(state: SourceState): void {
  state.enterPhase('strictVerify', 'verifying memory before the VM resumes');
  armVerifyTimeout(state);
  sendNextDigests(state);
}

export function startVerification(state: SourceState): void {
  // Skip comparing the two hosts' pages if the destination is unreachable or has restarted. It
  // would never answer, and the VM's paused process would be kept here until the timeout.
  if (!state.isLinkUp || state.hasPeerLostDigests) {
    return onVerificationFailed(state, peerUnreachableError(state.options.to));
  }
  state.enterPhase('verifying', 'the VM runs at the destination, verifying the transferred data');
  armVerifyTimeout(state);
  state.setTimer('headStart', HEAD_START_US.verification);
}

export function onHeadStartOver(state: SourceState): void {
  state.isHeadStartOver = true;
  if (state.phase === 'verifying') sendNextDigests(state);
}

function armVerifyTimeout(state: SourceState): void {
  const timeoutUs = state.wasDisconnectedAfterFreeze
    ? VERIFY_AFTER_OUTAGE_TIMEOUT_US
    : VERIFY_TIMEOUT_US;
  state.setTimer('verify', timeoutUs);
}

export function isVerifying(state: SourceState): boolean {
  return state.phase === 'verifying' || state.phase === 'strictVerify';
}

/** Sends what the destination has room for, and meanwhile digests the next piece. */
export function sendNextDigests(state: SourceState): void {
  // Hashing keeps the host busy, which would delay that record, and with it the news that the VM runs.
  const mustWait = !state.isHeadStartOver || state.copyOutdatedMarkStatus !== 'written';
  if (state.phase === 'verifying' && mustWait) return;
  sendDigestBlocks(state);
  const canQueueMoreDigests = state.unsentDigestPieces.length < UNSENT_DIGEST_PIECES_MAX;
  if (
    state.pendingOperation !== null ||
    !canQueueMoreDigests ||
    state.nextPageToDigest >= verificationEndPage(state)
  )
    return;
  state.pendingOperation = 'digests';
  const firstPage = state.nextPageToDigest;
  state.emit({ type: 'digests', firstPage, pageCount: digestPiecePageCountAt(state, firstPage) });
}

function verificationEndPage({ phase, options, pageCount }: SourceState): number {
  return phase === 'strictVerify' ? strictEndPageOf(options.parameters) : pageCount;
}

export function onDigestsComputed(
  state: SourceState,
  firstPage: number,
  digestOutcome: Outcome<Digests>,
): void {
  state.pendingOperation = null;
  if (state.pendingAbortError !== null) return abortAndResumeVm(state);
  if (!isVerifying(state)) return destroySourceWhenIdle(state);
  const isDisk = regionIndexAt(state.regions, firstPage) > 0;
  const outcome = checkDigestsComplete(
    digestOutcome,
    digestPiecePageCountAt(state, firstPage),
    isDisk,
  );
  if (!outcome.ok) return onVerificationFailed(state, outcome.error);
  state.nextPageToDigest = firstPage + totalPageCount(outcome.value);
  state.unsentDigestPieces.push([...outcome.value]);
  sendNextDigests(state);
}

export function onVerifyResult(state: SourceState, message: VerifyResult): void {
  if (!isVerifying(state)) return;
  const { comparedPages, differentPages, firstDifferent } = message;
  // The peer's counts must not shrink or exceed the pages sent.
  const areCountsPlausible =
    comparedPages >= state.comparedPages &&
    comparedPages <= state.nextPageToSendDigest &&
    differentPages >= state.differentPages &&
    differentPages <= comparedPages;
  if (!areCountsPlausible) {
    const what = `${state.options.to} reported a verification result for pages that were not sent`;
    return onVerificationFailed(state, protocolViolation(what));
  }
  // A result covers one block of pages, and no block crosses the end of the RAM or of a disk. So
  // all newly found differences can be attributed to the RAM or to a single disk.
  const region = regionIndexAt(state.regions, Math.max(0, comparedPages - 1));
  const newDifferentPages = differentPages - state.differentPages;
  if (newDifferentPages > 0 && state.differentPagesByRegion[region] === 0)
    logFirstDifference(state, region, message);
  state.differentPagesByRegion[region] =
    (state.differentPagesByRegion[region] ?? 0) + newDifferentPages;
  if (state.phase === 'verifying' && state.differentPages === 0 && differentPages > 0)
    keepFrozenCopy(state);
  state.comparedPages = comparedPages;
  state.differentPages = differentPages;
  state.inFlightDigestBlockEndPages = state.inFlightDigestBlockEndPages.filter(
    (end) => end > comparedPages,
  );
  if (comparedPages < verificationEndPage(state)) {
    // Restart the timeout after each partial result, because verifying a large disk takes a long
    // time.
    armVerifyTimeout(state);
    return sendNextDigests(state);
  }
  if (state.phase === 'verifying') return destroySource(state);
  if (differentPages === 0) return freezeForSwitchover(state);
  beginAbort(state, differsBeforeCommitError(state, firstDifferent), true);
}

function differsBeforeCommitError(state: SourceState, firstPages: readonly number[]): DwcpError {
  const { parameters, to } = state.options;
  const counts = `${state.differentPages} of ${state.comparedPages} pages differ`;
  const disk = state.regions.find((_, at) => state.differentPagesByRegion[at])?.disk;
  if (disk) {
    const what = `verification of "${parameters.guestName}" failed: ${counts}, first in disk "${disk.name}"`;
    return new DwcpError('ERR_DWCP_VERIFY_FAILED', what, {
      hint: `Either a program wrote to that file during the copy, or the copy on ${to} is corrupt. Migrate it again.`,
    });
  }
  const what = `memory verification of "${parameters.guestName}" failed: ${counts}, first ${firstPages.slice(0, 4).join(', ')}`;
  return new DwcpError('ERR_DWCP_VERIFY_FAILED', what, {
    hint: `The copy on ${to} is corrupt. Without KVM, QEMU can miss writes, so pause such a VM first. Otherwise test the memory of both hosts, and report a bug if it is sound.`,
  });
}

/**
 * Logs the first difference in the memory or a disk at once, because the verification may never
 * finish.
 */
function logFirstDifference(state: SourceState, region: number, result: VerifyResult): void {
  const { disk = null, firstPage = 0 } = state.regions[region] ?? {};
  const { parameters, to } = state.options;
  const [from, end] = [state.comparedPages, result.comparedPages];
  const page = result.firstDifferent.find((each) => each >= from && each < end);
  // The destination names only the first few differing pages of the whole VM. If none of them is in
  // the range just compared, report that range instead.
  const where =
    page === undefined
      ? `among pages ${from - firstPage} to ${end - 1 - firstPage}`
      : `in page ${page - firstPage} (byte ${(page - firstPage) * parameters.pageBytes})`;
  const what = disk === null ? 'the memory' : `disk "${disk.name}"`;
  state.logDecision(
    'different',
    `${what} of "${parameters.guestName}" differs on ${to}, first ${where}`,
  );
}

export function onVerificationFailed(state: SourceState, error: DwcpError): void {
  if (state.phase === 'strictVerify') return beginAbort(state, error, true);
  state.verifyEndedEarlyReason = error.message;
  state.logDecision('unverified', `the migration is not verified: ${error.message}`);
  destroySource(state);
}
