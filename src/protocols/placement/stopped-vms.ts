/** Lets a plan treat stopped VMs like running ones. No host reports them, so they come from the log. */
import type { PlanGoal } from '../../ports/placement.ts';
import { type Cluster, EMPTY_VM, hostOfVm, type VmFacts } from './cluster.ts';

/** Adds the stopped VMs that a goal with `includesStopped` is about. */
export function withStoppedVmsOfGoal(cluster: Cluster, goal: PlanGoal): Cluster {
  if (!goal.includesStopped) return cluster;
  if (goal.type === 'evacuate')
    return withStoppedVms(cluster, cluster.stoppedVms?.tiedTo(goal.subject) ?? []);
  const names = goal.type === 'restore' ? cluster.vmsAtLastDrainOf?.(goal.subject) : [];
  return withStoppedVms(cluster, names ?? []);
}

/**
 * Puts those of the VMs that are stopped on the hosts of their disks. They take no memory, but their
 * rules count, because they can start only where their disks are.
 */
export function withStoppedVms(cluster: Cluster, names: readonly string[]): Cluster {
  const stoppedVms = names
    .filter((name) => hostOfVm(cluster, name) === undefined)
    .flatMap((name) => {
      const found = cluster.stoppedVms?.find(name) ?? null;
      return found === null ? [] : { ...found, name };
    });
  const factsOn = (host: string): readonly VmFacts[] =>
    stoppedVms
      .filter((each) => each.host === host)
      .map(({ name, machine }) => ({ ...EMPTY_VM, name, cpus: 0, machine, canCheck: true }));
  const hostByVm = new Map(stoppedVms.map(({ name, host }) => [name, host]));
  return {
    ...cluster,
    hosts: cluster.hosts.map((host) => ({ ...host, vms: [...host.vms, ...factsOn(host.name)] })),
    ownerOf: (vm) => hostByVm.get(vm) ?? cluster.ownerOf?.(vm) ?? null,
  };
}
