/** Finds the swtpm that libvirt has started for a domain. Its pid file lies beside its socket. */
import { identifyProcess } from '../../process/control.ts';
import { commandLine, readTextIfPresent } from '../../process/find.ts';
import { OptionSettings } from '../../vmm/command-line.ts';
import type { ServingSwtpm } from '../../vmm/handover/tpm.ts';
import { readSwtpmArguments } from '../../vmm/swtpm-arguments.ts';

export function findSwtpm(qemuPid: number): ServingSwtpm | 'unknown' | null {
  const chardev = commandLine(qemuPid).find((arg) => arg.startsWith('socket,id=chrtpm,'));
  if (chardev === undefined) return null;
  const socket = OptionSettings.read(chardev, 'backend').get('path') ?? '';
  if (!socket.endsWith('-swtpm.sock')) return 'unknown';
  const pid = Number.parseInt(readTextIfPresent(socket.replace(/sock$/, 'pid')), 10);
  const process = pid > 0 ? identifyProcess(pid) : null;
  if (process === null) return 'unknown';
  // libvirt names the state by its absolute path.
  return { process, ...readSwtpmArguments(commandLine(pid), '/', null) };
}
