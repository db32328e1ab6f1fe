/**
 * The systemd units that clear a host of its VMs at shutdown. systemd stops units in the reverse of
 * their start order: first dwcp-vms.service, then libvirt-guests.service with the domains that dwcp
 * does not manage, then the agent, and last libvirt, storage and the network.
 */
import { VM_SHUTDOWN_UNIT } from '../hypervisors/process/systemd-scope.ts';

const STOP_AFTER_VMS_DROP_IN = `# At shutdown, this unit stays until dwcp has shut down or migrated the host's VMs.
[Unit]
Before=${VM_SHUTDOWN_UNIT}
`;

const UNITS_NEEDED_BY_VMS = [
  'network-online.target remote-fs.target dbus.service libvirtd.service virtqemud.service',
  // A libvirtd that starts during the shutdown kills the domains if one of these has gone.
  'systemd-machined.service virtlogd.service virtlockd.service',
].join(' ');

/** The text of each file, by its path in a directory of units. */
export function shutdownUnitFiles(prepareCommand: string): Readonly<Record<string, string>> {
  return {
    [VM_SHUTDOWN_UNIT]: `[Unit]
Description=Orderly shutdown of dwcp's VMs
After=dwcp.service libvirt-guests.service virt-guest-shutdown.target
After=${UNITS_NEEDED_BY_VMS}
# Any enabled service may provide storage or a network.
After=multi-user.target
IgnoreOnIsolate=yes

[Service]
Type=oneshot
RemainAfterExit=yes
# Does nothing unless the host is going down, and keeps to shutdown.timeoutMs.
ExecStop=${prepareCommand} --from-systemd
TimeoutStopSec=infinity
SyslogIdentifier=dwcp
`,
    'dwcp.service.d/dwcp-shutdown.conf': `[Unit]
After=${UNITS_NEEDED_BY_VMS}
# A host whose agent is gone gets fenced, so the agent outlasts all guests.
Before=libvirt-guests.service

[Service]
# Not Wants=: that unit's order is for the shutdown, and must not delay its start.
ExecStartPre=-systemctl start --no-block --job-mode=ignore-dependencies ${VM_SHUTDOWN_UNIT}
`,
    'dwcp-guest-.scope.d/dwcp-shutdown.conf': STOP_AFTER_VMS_DROP_IN,
    // libvirt orders its domains only while libvirt-guests.service is enabled.
    'machine-.scope.d/dwcp-shutdown.conf': STOP_AFTER_VMS_DROP_IN,
    // remote-fs.target does not order mounts with the option nofail or noauto.
    'mount.d/dwcp-shutdown.conf': STOP_AFTER_VMS_DROP_IN,
  };
}
