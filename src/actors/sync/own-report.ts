/** Builds this host's resource report, and decides which changes must be gossiped immediately. */
import type { HostReport } from '../../ports/group/host-record.ts';
import type { ReportedVmProblem } from '../../ports/vm-problems.ts';
import type { Fencing } from '../../ports/vms.ts';
import type { SettingValues } from '../../protocols/settings/table.ts';
import { fenceableHostsOf } from '../../protocols/vms/fence-coverage.ts';
import type { ProtocolDependencies } from '../protocols.ts';
import type { NodeView } from '../view/view.ts';

const FREE_MEMORY_CHANGE_FRACTION = 0.1;
const LOAD_CHANGE_FRACTION = 0.25;
/** Covers the spreading of a report, and a peer whose clock is ahead. */
const CREDENTIAL_EXPIRY_LEAD_TIME_MS = 300_000;
/** Keeps the report within the size that its receivers accept. */
const VM_PROBLEMS_BYTES_MAX = 4 * 1024;
const VM_PROBLEM_FRAMING_BYTES = 10;
const GUARD_PROBLEM_CHARS_MAX = 400;

export function buildOwnHostReport({
  figures,
  labels,
  view,
  memoryLimitBytes,
}: ProtocolDependencies): HostReport {
  const guests = [...view.guests.values()];
  const guestBytes = guests.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  const { shutdownStage } = view;
  const vmProblems = thoseThatFit(view.problems.list());
  const report: HostReport = {
    ...figures(),
    labels,
    ...view.configuration,
    guests: guests.length,
    guestBytes,
    ...(shutdownStage && { shutdown: shutdownStage }),
    ...reportedGuard(view),
    ...(vmProblems.length > 0 && { vmProblems }),
    ...(view.credentialsExpireWithin(CREDENTIAL_EXPIRY_LEAD_TIME_MS) && {
      hasExpiringCredentials: true,
    }),
  };
  if (!memoryLimitBytes) return report;
  const memoryBytes = Math.min(report.memoryBytes, memoryLimitBytes);
  const freeMemoryBytes = Math.min(report.roomBytes, Math.max(0, memoryBytes - guestBytes));
  return { ...report, memoryBytes, roomBytes: freeMemoryBytes };
}

export function reportedConfiguration(
  overrides: Partial<SettingValues>,
  fencing: Partial<Fencing>,
): NodeView['configuration'] {
  const texts = Object.entries(overrides).map(([key, value]) => [key, String(value)]);
  return { settingOverrides: Object.fromEntries(texts), fenceableHosts: fenceableHostsOf(fencing) };
}

function reportedGuard({ guard }: NodeView): Pick<HostReport, 'watchdog' | 'guardProblem'> {
  if (guard === null) return {};
  if (guard.ok) return { watchdog: guard.value.kind };
  const { message, hint } = guard.error;
  return { guardProblem: `${message}. ${hint ?? ''}`.slice(0, GUARD_PROBLEM_CHARS_MAX) };
}

function thoseThatFit(problems: readonly ReportedVmProblem[]): ReportedVmProblem[] {
  let sizeBytes = 0;
  return problems.filter(({ vm, cause }) => {
    sizeBytes += Buffer.byteLength(vm + cause) + VM_PROBLEM_FRAMING_BYTES;
    return sizeBytes <= VM_PROBLEMS_BYTES_MAX;
  });
}

/**
 * Whether a host's resource report has changed enough to gossip at once. Free memory and load
 * fluctuate constantly, so only a large change in either counts.
 */
export function hasChangedSignificantly(before: HostReport, now: HostReport): boolean {
  return (
    before.hasExpiringCredentials !== now.hasExpiringCredentials ||
    before.spaceShortage !== now.spaceShortage ||
    before.guests !== now.guests ||
    before.guestBytes !== now.guestBytes ||
    Math.abs(before.roomBytes - now.roomBytes) > FREE_MEMORY_CHANGE_FRACTION * now.memoryBytes ||
    Math.abs(before.load - now.load) > LOAD_CHANGE_FRACTION * now.processors
  );
}

/** Detects impossible figures, with which a faulty host could attract VMs. */
export function isReportImplausible({
  roomBytes: freeMemoryBytes,
  memoryBytes,
  load,
}: HostReport): boolean {
  return freeMemoryBytes > memoryBytes || load < 0;
}
