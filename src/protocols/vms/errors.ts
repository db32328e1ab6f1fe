/** Errors shared by several VM procedures. */
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';

export function undefinedVmError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no VM "${vm}" is defined`, {
    hint: 'See the definitions with "dwcp vm list --defined", and add one with "dwcp vm define".',
  });
}

export function managedByLibvirtError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is a domain of libvirt`, {
    hint: `Change it with "virsh edit". To hand it back to libvirt: ${shell`dwcp vm release ${vm}`}`,
  });
}

export function stillStartingError(vm: string, host: string, pid: number | null = null): DwcpError {
  const kill = pid === null ? '' : ` To make its start fail now, kill process ${pid} on ${host}.`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" is still starting on "${host}"`, {
    hint: `Stop it once it runs.${kill}`,
  });
}

/**
 * How long a start or stop waits until this host has applied the change, so that the caller's next
 * command sees it.
 */
export const LOCAL_LOG_APPLY_TIMEOUT_MS = 20_000;

export function logConfirmationTimeoutError(vm: string, host: string): DwcpError {
  const what = `"${host}" carried out the request for "${vm}", but the cluster did not confirm it to this host in time, so this host may still show the old state of the VM`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'Check the VM and the quorum with: dwcp status',
  });
}

export function hostDrainedError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PLACEMENT', `"${host}" is drained, and takes no VMs`, {
    hint: `Choose another host, or end its maintenance with: dwcp host restore ${host}`,
  });
}

export function hostShuttingDownError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PLACEMENT', `"${host}" is shutting down, and takes no VMs`, {
    hint: 'Choose another host, or wait until it is back. If it stays up, restart its agent.',
  });
}

/** The log keeps no more of the reason why a VM has not started. */
const START_OBSTACLE_CHARS_MAX = 250;

/** The error's message, and as many whole sentences of its hint as the log has room for. */
export function startObstacleText({ message, hint }: DwcpError): string {
  let text = message;
  for (const sentence of hint?.split(/\.(?: |$)/).filter(Boolean) ?? []) {
    if (text.length + sentence.length + 2 > START_OBSTACLE_CHARS_MAX) break;
    text += `. ${sentence}`;
  }
  return text;
}
