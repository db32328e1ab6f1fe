/** Every VM of the cluster with its state: those of other hosts, of dead hosts, and stopped ones. */

import type { DwcpNode } from '../api/node.ts';
import type { GuestStatus, VmOwner } from '../api.ts';
import type { MigratedKind } from '../ports/guest-kinds.ts';
import type { VmSurvival } from '../ports/vms.ts';
import { isUnreachable, type VmProblem, vmProblemsOf } from './vm-problems.ts';

export interface ClusterVm {
  readonly name: string;
  /**
   * As on the VM's host, or `migrating`, or `stopped`, or `off` if it may start by itself. It is `unreachable` if that host is down or
   * cut off, and `unknown` if it gave no answer or has lost track of the VM. In both cases the VM
   * may still run. A VM that migrates while it is stopped keeps its state, and has `movingTo`.
   */
  readonly state:
    | GuestStatus['state']
    | 'migrating'
    | 'stopped'
    | 'deleted'
    | 'off'
    | 'unreachable'
    | 'unknown';
  /** The VM's owner. Null if it has none. */
  readonly host: string | null;
  /** Present if the VM has no owner: the host where it last ran, or that has its disks. */
  readonly lastHost?: string;
  readonly movingTo: string | null;
  readonly epoch: number | null;
  readonly kind: MigratedKind | null;
  readonly memoryBytes: number | null;
  readonly isDefined: boolean;
  readonly autostart: boolean;
  /** The VM was restored or recovered, and starts only after `dwcp vm confirm`. */
  readonly isUnconfirmed: boolean;
  /** Present if the VM has VNC or SPICE consoles, and its host has answered. */
  readonly consoles?: readonly string[];
  /** Present if the VM should run, and does not. */
  readonly waitsFor?: string;
  /** Present if the VM does not do what was asked. */
  readonly problems?: readonly VmProblem[];
  /** Present if the VM has an owner, or should be protected. */
  readonly survival?: VmSurvival;
}

/** What the hosts said that they run, and the definitions. A host that gave no answer is absent. */
export interface HostReports {
  readonly guests: ReadonlyMap<string, readonly GuestStatus[]>;
  readonly defined: readonly DefinedVm[];
}

interface DefinedVm {
  readonly vm: string;
  /** Absent for a libvirt domain. */
  readonly spec?: { readonly kind: MigratedKind };
  readonly memoryBytes: number;
  readonly autostart?: boolean;
  readonly isUnconfirmed?: boolean;
  readonly isDeleted?: boolean;
  readonly lastHost?: string;
}

export type FetchHostGuests = (host: string) => Promise<readonly GuestStatus[]>;

/** A host that hangs must not hold up the list for as long as a call may take. */
const HOST_REPORT_TIMEOUT_MS = 3_000;

export async function collectHostReports(
  node: DwcpNode,
  guestsOf: FetchHostGuests,
): Promise<HostReports> {
  const guests = new Map<string, readonly GuestStatus[]>();
  const hosts = new Set(node.owners().map(({ owner }) => owner));
  for (const member of node.groupMembers()) if (isUnreachable(member)) hosts.delete(member.host);
  const ask = async (host: string): Promise<unknown> => guests.set(host, await guestsOf(host));
  await new Promise((resolve) => {
    const timer = setTimeout(resolve, HOST_REPORT_TIMEOUT_MS).unref();
    void Promise.allSettled([...hosts].map(ask)).then(() => resolve(clearTimeout(timer)));
  });
  const [vms, domains] = [await node.vms.list(), await node.domains.summaries()];
  return { guests, defined: [...vms, ...domains] };
}

/** Sorted by name. */
export function clusterVms(node: DwcpNode, reports: HostReports): readonly ClusterVm[] {
  const owners = new Map(node.owners().map((owner) => [owner.vm, owner]));
  const definitionsByVm = new Map(reports.defined.map((each) => [each.vm, each]));
  const byName = (guests: readonly GuestStatus[]) =>
    new Map(guests.map((each) => [each.name, each]));
  const guestsByHost = new Map([...reports.guests].map(([host, guests]) => [host, byName(guests)]));
  const localGuests = byName(node.guests());
  guestsByHost.set(node.id, localGuests);
  const members = node.groupMembers();
  const downHosts = new Set(
    members.flatMap(({ host, connected }) => (connected === false ? host : [])),
  );
  const offStateOf = (vm: string): ClusterVm['state'] => {
    const { isDeleted, isUnconfirmed } = definitionsByVm.get(vm) ?? {};
    if (isDeleted) return 'deleted';
    return node.mayStartByItself?.(vm) && !isUnconfirmed ? 'off' : 'stopped';
  };
  const stateOf = (owner: VmOwner, guest: GuestStatus | undefined): ClusterVm['state'] => {
    if (downHosts.has(owner.owner)) return 'unreachable';
    const isOff = !guest && guestsByHost.has(owner.owner) && !node.mayStillRun?.(owner.vm);
    if (isOff) return offStateOf(owner.vm);
    if (owner.movingTo !== null && guest?.state !== 'outcomeUnknown') return 'migrating';
    return guest?.state ?? 'unknown';
  };
  const waitReasonsByVm = new Map(
    node.waitingVms?.().map(({ vm, waitsFor }) => [vm, { waitsFor }]),
  );
  const problemsByVm = new Map<string, readonly VmProblem[]>();
  for (const problem of vmProblemsOf(node))
    problemsByVm.set(problem.vm, [...(problemsByVm.get(problem.vm) ?? []), problem]);
  const names = new Set([...owners.keys(), ...definitionsByVm.keys(), ...localGuests.keys()]);
  return node.vms.survival([...names].sort()).map((survival) => {
    const name = survival.vm;
    const owner = owners.get(name);
    const definition = definitionsByVm.get(name);
    const guest = guestsByHost.get(owner?.owner ?? node.id)?.get(name);
    const problems = problemsByVm.get(name);
    const definedKind = definition && (definition.spec?.kind ?? 'libvirt');
    return {
      name,
      state: owner === undefined ? (guest?.state ?? offStateOf(name)) : stateOf(owner, guest),
      host: owner?.owner ?? (guest === undefined ? null : node.id),
      ...(definition?.lastHost && !owner && { lastHost: definition.lastHost }),
      movingTo: owner?.movingTo ?? null,
      epoch: owner?.epoch ?? null,
      kind: (guest?.isDomain ? 'libvirt' : guest?.kind) ?? definedKind ?? null,
      memoryBytes: guest?.memoryBytes ?? definition?.memoryBytes ?? null,
      isDefined: definition !== undefined,
      autostart: definition?.autostart === true,
      isUnconfirmed: definition?.isUnconfirmed === true,
      ...(guest?.consoles?.length && { consoles: guest.consoles }),
      ...waitReasonsByVm.get(name),
      ...(problems && { problems }),
      ...((owner || survival.isProtectionWanted) && { survival }),
    };
  });
}
