/** Decides which restarts of agents and VMs a step of the soak explains. */
import type { VmOwner } from '../../../src/api/status.ts';
import { rebootsVm, type Step, TAKES_HOST_DOWN } from './schedule.ts';
import type { Verdict } from './verdict.ts';

/** What the source of a migration knows about the VM at one moment. */
export interface SourceView {
  readonly isFrozen: boolean;
  readonly ownership: Pick<VmOwner, 'owner' | 'epoch'> | undefined;
}

export interface VmReboots {
  readonly name: string;
  readonly isProtected: boolean;
  /** For each boot during the step, the host on which the guest had last counted. */
  readonly lastHosts: readonly (string | null)[];
  /** A migration gave the VM to the step's host, where it may have had no time to count. */
  readonly wasCommitted: boolean;
}

export interface Restarts {
  /** The hosts whose agent is another process than before the step. */
  readonly agents: readonly string[];
  readonly vms: readonly VmReboots[];
}

/**
 * Whether a migration was committed to a destination that went down. A destination commits only after
 * the source has frozen the VM, but the source may learn of it after the outage has begun. A commit
 * changes the epoch, and an abort does not.
 */
export function wasCommittedTo(
  destination: string,
  atOutage: SourceView,
  afterRecovery: SourceView,
): boolean {
  if (atOutage.ownership?.owner === destination) return true;
  return atOutage.isFrozen && afterRecovery.ownership?.epoch !== atOutage.ownership?.epoch;
}

/** A VM may boot once, and only if its host went down or it failed over. */
export function judgeRestarts(
  { action, host }: Pick<Step, 'action' | 'host'>,
  { agents, vms }: Restarts,
  verdict: Verdict,
): void {
  const isDown = TAKES_HOST_DOWN.includes(action);
  const fail = (what: string): void =>
    verdict.fail('no restart without a cause', `${action} of ${host}: ${what}`);
  for (const name of agents) {
    const hasCause = name === host && (isDown || action === 'agent kill');
    if (!hasCause) fail(`the agent of ${name} restarted`);
  }
  for (const { name, isProtected, lastHosts, wasCommitted } of vms) {
    const wasOnHost = lastHosts[0] === host || wasCommitted;
    const bootsAllowed = wasOnHost && rebootsVm(action, isProtected) ? 1 : 0;
    if (lastHosts.length > bootsAllowed)
      fail(`${name} rebooted after running on ${lastHosts.join(', and again after running on ')}`);
  }
}
