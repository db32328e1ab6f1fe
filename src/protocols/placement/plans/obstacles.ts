/** Tells whether a VM that a plan left behind may migrate later, without anybody's help. */
import type { HostRefusal, Plan, PlanGoal, StayingVm } from '../../../ports/placement.ts';
import { LIBVIRT_RULE_NAME } from '../host-rules.ts';
import { TRANSIENT_ERROR_CODES } from './plan-run.ts';

/** Besides a VM's job, these are what a host lacks just after it has booted. */
const TEMPORARY_ERROR_CODES: ReadonlySet<string> = new Set([
  ...TRANSIENT_ERROR_CODES,
  'ERR_DWCP_GUEST_BUSY',
  'ERR_DWCP_CLOSED', // libvirtd does not run
  'ERR_DWCP_NOT_MOUNTED',
]);

/**
 * What a proposed or ended plan's VMs wait for, one sentence each. Empty if another plan would be
 * of no use, or would repeat a migration that has failed permanently.
 */
export function temporaryObstaclesOf({ goal, moves: migrations, stays }: Plan): readonly string[] {
  const problems = migrations.flatMap(({ vm, state, problem }) =>
    problem === null || state === 'waiting' ? [] : { vm, ...problem },
  );
  const wasStopped = migrations.some(({ state }) => state === 'stopped');
  if (wasStopped || problems.some(({ code }) => !TEMPORARY_ERROR_CODES.has(code))) return [];
  return [
    ...problems.map(({ vm, message }) => `${vm}: ${message}`),
    ...stays.flatMap((stay) => temporaryObstacleOf(stay, goal)),
  ];
}

/** One host whose refusals are all temporary is enough. */
function temporaryObstacleOf({ vm, refusals }: StayingVm, goal: PlanGoal): readonly string[] {
  const hopelessHosts = refusals.filter((each) => !isTemporary(each, goal)).map(({ host }) => host);
  const refusal = refusals.find(({ host }) => !hopelessHosts.includes(host));
  if (refusal === undefined) return [];
  return [`${vm}: ${refusal.problem?.message ?? `${refusal.host}: ${refusal.reason}`}`];
}

function isTemporary({ rule, name, problem }: HostRefusal, goal: PlanGoal): boolean {
  if (problem !== undefined) return TEMPORARY_ERROR_CODES.has(problem.code);
  // Only a restore expects a host that is still booting.
  return goal.type === 'restore' && (rule === 'answer' || name === LIBVIRT_RULE_NAME);
}
