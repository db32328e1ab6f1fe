/** Decides whether the package may be removed from this host without stranding a VM. */
import type { GroupMember } from '../../api.ts';
import { shell } from '../../util/shell.ts';

export interface PackageRemovalFacts {
  /** The managed VMs that run here, and the adopted domains that this host's libvirt defines. */
  readonly localVms: readonly string[];
  /** Null if the agent does not answer. */
  readonly cluster: {
    readonly self: string;
    readonly members: readonly Pick<GroupMember, 'host' | 'vote' | 'connected'>[];
    readonly vms: readonly string[];
  } | null;
}

export interface PackageRemovalVerdict {
  readonly isAllowed: boolean;
  readonly lines: readonly string[];
}

export function judgePackageRemoval({
  localVms,
  cluster,
}: PackageRemovalFacts): PackageRemovalVerdict {
  if (localVms.length > 0) {
    return refusalVerdict(
      `dwcp still manages these VMs on this host: ${localVms.join(', ')}`,
      'Release them first. They keep running, and libvirt gets its domains back with their autostart:',
      ...(cluster === null ? ['  systemctl start dwcp'] : []),
      ...localVms.map((vm) => `  ${shell`dwcp vm release ${vm}`}`),
      ...(cluster === null || cluster.members.length === 1
        ? []
        : [`Or migrate them to the other hosts with "dwcp host drain ${cluster.self}".`]),
    );
  }
  if (cluster === null) return { isAllowed: true, lines: [] };
  const { self, members, vms } = cluster;
  const voters = members.filter(({ vote }) => vote === 'yes');
  const otherVoters = voters.filter(({ host }) => host !== self);
  const connectedVoters = otherVoters.filter(({ connected }) => connected);
  const keepsQuorum = connectedVoters.length > voters.length / 2;
  if (vms.length > 0 && otherVoters.length < voters.length && !keepsQuorum) {
    const unreachableVoters = otherVoters.filter(({ connected }) => !connected);
    return refusalVerdict(
      `Without this host the cluster has no quorum, and cannot start these VMs: ${vms.join(', ')}`,
      'Run "dwcp vm release" for each on its host, and "dwcp vm undefine" for those that you defined.',
      ...(connectedVoters.length === 0
        ? []
        : [
            'Or shrink the cluster, if its unreachable hosts are gone permanently:',
            ...unreachableVoters.map(({ host }) => `  dwcp group remove ${host}`),
            '  dwcp host leave',
          ]),
    );
  }
  const notice = `${self} stays a member of its cluster. Unless you install dwcp again, run on another host: dwcp group remove ${self}`;
  return { isAllowed: true, lines: keepsQuorum ? [notice] : [] };
}

function refusalVerdict(...lines: string[]): PackageRemovalVerdict {
  return { isAllowed: false, lines };
}
