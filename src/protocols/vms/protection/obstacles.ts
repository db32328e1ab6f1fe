/** What keeps a VM from being protected by its host's lease, and what to do about it. */

import type { UnsafeReplica } from '../../../ports/volumes.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import type { OwnershipMachine } from '../../ownership/machine.ts';
import { replicaObstacle } from './replicas.ts';

export const PROTECTION_VOTERS_MIN = 3;

export interface ProtectionObstacle {
  readonly reason: string;
  readonly remedy: string;
  /**
   * Present if only the UEFI variables are in the way: the shared disk that they move beside, at the
   * VM's next start or migration. Protection may be asked for already.
   */
  readonly nvramNeighbor?: string;
}

/** What a VM needs of its host. Each member names the first such file. */
export interface HostBoundState {
  readonly isDomain: boolean;
  readonly hasSavedMemory?: boolean;
  readonly disk?: string | undefined;
  readonly unsafeReplica?: UnsafeReplica | undefined;
  readonly disc?: string | undefined;
  readonly tpmState?: string | undefined;
  readonly nvram?: string | undefined;
  /** A disk in a shared directory. */
  readonly sharedImage?: string | undefined;
}

/** `state` is null for a VM without a definition. Returns null if nothing stands in the way. */
export function protectionObstacle(
  vm: string,
  state: HostBoundState | null,
  log: OwnershipMachine,
): ProtectionObstacle | null {
  return clusterObstacle(log) ?? vmObstacle(vm, state);
}

export function cannotProtectError(vm: string, { reason, remedy }: ProtectionObstacle): DwcpError {
  const what = `"${vm}" cannot be protected: ${reason}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: remedy });
}

function clusterObstacle(log: OwnershipMachine): ProtectionObstacle | null {
  if (log.eraVoting.era.engine === 'pbft')
    return {
      reason: 'the cluster uses PBFT, which does not trust a host to stop its own VMs',
      remedy: 'Configure fencing instead, or switch with: dwcp group consensus raft',
    };
  if (log.hosts.voters().length < PROTECTION_VOTERS_MIN)
    return {
      reason:
        'the cluster has fewer than three voters, so the loss of one would pause the protected VMs of the other',
      remedy: 'Add a third host. One that only votes is enough: dwcp group add HOST --witness',
    };
  if (log.format.hasHostLeases) return null;
  return {
    reason: `the cluster still has data format ${log.format.number}`,
    remedy: 'Upgrade and start every agent. "dwcp status" names those that are missing.',
  };
}

function vmObstacle(vm: string, state: HostBoundState | null): ProtectionObstacle | null {
  if (state === null)
    return {
      reason: 'it has no definition from which another host could start it',
      remedy: `Add one with "${shell`dwcp vm define ${vm} ...`}", or for a domain: ${shell`dwcp vm adopt --libvirt ${vm}`}`,
    };
  const { isDomain, disk, disc, tpmState, nvram, sharedImage } = state;
  const command = isDomain
    ? shell`dwcp vm adopt --libvirt ${vm} --shared-disk PATH...`
    : shell`dwcp vm define ${vm} ... --shared-disk PATH...`;
  const declare = `declare that, with its other shared paths: ${command}`;
  if (disk !== undefined)
    return {
      reason: `its disk ${disk} is local`,
      remedy: `Move it to shared storage. If every host sees it already, ${declare}`,
    };
  if (state.unsafeReplica !== undefined) return replicaObstacle(state.unsafeReplica);
  if (tpmState !== undefined)
    return {
      reason: `its TPM state ${tpmState} is local`,
      remedy: isDomain
        ? `If the guest keeps no keys there, remove <tpm> with "virsh edit" while it is off. Otherwise stop it, and move that directory to storage that every host mounts at the same path; with swtpm before 0.8, it then cannot migrate. Then ${declare}`
        : `Stop the VM, move that directory to shared storage, put the TPM's socket into it, and ${declare}`,
    };
  if (disc !== undefined)
    return {
      reason: `its disc ${disc} is local`,
      remedy: `${isDomain ? `Eject it with "${shell`virsh change-media ${vm} DRIVE --eject --config`}"` : 'Define the VM without it'}. If every host has it, ${declare}`,
    };
  if (state.hasSavedMemory)
    return {
      reason: 'its memory is saved on its host',
      remedy: `Resume it with: ${shell`dwcp vm start ${vm}`}`,
    };
  if (nvram === undefined) return null;
  if (sharedImage === undefined)
    return {
      reason: `its UEFI variables ${nvram} are local, and none of its disks is in a shared directory`,
      remedy: `Stop the VM, copy that file to shared storage, name the copy with "virsh edit", and ${declare}`,
    };
  return {
    reason: 'its UEFI variables are local until dwcp next starts or migrates it',
    remedy: `Run "${shell`dwcp migrate ${vm} --to HOST`}", or while it is off "${shell`dwcp vm start ${vm}`}". If they stay local, the agent's log says why.`,
    nvramNeighbor: sharedImage,
  };
}
