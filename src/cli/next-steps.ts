/** What to do about an error that has no hint of its own. `docs/reference/errors.md` says more. */
import type { ErrorCode } from '../util/errors.ts';

export const DEFAULT_HINTS_BY_CODE: Readonly<Record<ErrorCode, string>> = {
  ERR_DWCP_USAGE: 'Run "dwcp COMMAND --help" for the options of a command and an example.',
  ERR_DWCP_CONFIG: 'Fix the configuration, and test it with: dwcp config check',
  ERR_DWCP_IDENTITY:
    'Check that the certificates of both sides are valid and come from the same CA.',
  ERR_DWCP_VERSION: 'Upgrade dwcp on the older host.',
  ERR_DWCP_FEATURE:
    'Upgrade dwcp on the host that lacks the feature, or turn the feature off on the other.',
  ERR_DWCP_PROTOCOL: 'If this repeats, compare the versions of dwcp and QEMU on both hosts.',
  ERR_DWCP_CORRUPT: 'If this repeats, check the memory, network cards and disks of the hosts.',
  ERR_DWCP_PEER_UNREACHABLE:
    'Check that the agent on that host runs and that its ports are open: dwcp status',
  ERR_DWCP_PEER_UNKNOWN: 'Check the name with: dwcp host list',
  ERR_DWCP_LISTEN: 'Free the address, or choose another.',
  ERR_DWCP_NATIVE: 'Check this host with: dwcp doctor',
  ERR_DWCP_UNSUPPORTED: 'See what this host supports with: dwcp doctor',
  ERR_DWCP_LIMIT: 'Wait for running operations to end, then try again.',
  ERR_DWCP_GUEST_UNKNOWN: 'Check the name with: dwcp vm list',
  ERR_DWCP_GUEST_STATE:
    'See the state of the VM with "dwcp vm list", and try again when it has changed.',
  ERR_DWCP_GUEST_BUSY: 'Try again when the job has ended.',
  ERR_DWCP_GUEST_FAILED: "Check the VM's log, and its state with: dwcp vm list",
  ERR_DWCP_QEMU_MISSING: 'Install QEMU 9 or newer, or set qemu.binary in the configuration.',
  ERR_DWCP_QMP: 'Fix the cause that QEMU names, then try again.',
  ERR_DWCP_INCOMPATIBLE: 'Choose another host, or a CPU model and firmware that both hosts have.',
  ERR_DWCP_NO_ROOM: 'Free memory or disk space on the destination, or choose another host.',
  ERR_DWCP_LOCAL_DISK:
    'Copy the disk with --disks auto, or put it on shared storage and declare it shared.',
  ERR_DWCP_NOT_MOUNTED: 'Mount the storage on that host, or choose another host.',
  ERR_DWCP_NOT_CONVERGING: 'Allow more bandwidth, or more downtime with --max-downtime-ceiling.',
  ERR_DWCP_CANCELLED: 'Run the command again if it is still needed.',
  ERR_DWCP_MIGRATION_UNKNOWN: 'Check the id with: dwcp migrations',
  ERR_DWCP_OUTCOME_UNKNOWN: 'Check the outcome with "dwcp status" before you do anything else.',
  ERR_DWCP_NO_QUORUM: 'Bring back enough voters for a quorum; "dwcp group list" shows them.',
  ERR_DWCP_CONSENT: 'Run the same command on more of the voters.',
  ERR_DWCP_STUCK: 'Compare "dwcp status" on the voters.',
  ERR_DWCP_QUARANTINE: 'Choose another destination.',
  ERR_DWCP_NOT_OWNER:
    'See which host owns the VM with "dwcp vm list --all", and run the command there.',
  ERR_DWCP_VERIFY_FAILED: 'Test the memory of both hosts, and report a bug if it is sound.',
  ERR_DWCP_ARRIVED_DIFFERENT: 'See what to decide with: dwcp status --check',
  ERR_DWCP_PLACEMENT: 'Fix the rule that is named, and plan again.',
  ERR_DWCP_STORAGE: 'Check the free space and the permissions of the data directory.',
  ERR_DWCP_CONFLICT: 'Read the document again, and repeat the change if it is still needed.',
  ERR_DWCP_COMPACTED: 'Watch again from the current documents.',
  ERR_DWCP_LEASE_LOST: 'Leave the work to the next holder of the lease.',
  ERR_DWCP_NO_HANDLER: 'Check the name, and that the program on that host serves it.',
  ERR_DWCP_FENCING: 'Check the fencing settings, and the power switch of the dead host.',
  ERR_DWCP_INTERNAL: 'This is a bug in dwcp. Please report it.',
  ERR_DWCP_HANDLER_FAILED: 'Look for the exception in the log of the host that is named.',
  ERR_DWCP_TIMEOUT: 'Check "dwcp status" before you repeat the command.',
  ERR_DWCP_CLOSED: 'Check that the agent runs with "dwcp status", then try again.',
};
