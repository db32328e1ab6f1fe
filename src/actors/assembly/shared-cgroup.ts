/** The warning for an agent that cannot give its VMs cgroups of their own. */

export function sharedCgroupWarnings(problem: string | null): readonly string[] {
  if (problem === null) return [];
  const what = 'VMs that this agent starts will be killed if its whole cgroup is stopped';
  return [`${what} (${problem}); under systemd, set KillMode=process as "dwcp service" does`];
}
