/** Checks which watchdogs the guard would use, by asking its program, which opens none for that. */
import { DEFAULT_GUARD_SOCKET } from '../../ports/guard.ts';
import { nativeProgramPath } from '../../util/checkout.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const NAME = 'watchdog';

export function probeWatchdog(host: Pick<DoctorHost, 'readText' | 'run'>): Finding {
  const [listHead = ''] = (host.readText(`${DEFAULT_GUARD_SOCKET}.list`) ?? '').split('\0');
  const guardsDevices = listHead.match(/\/dev\/watchdog\d*/g) ?? [];
  const command = nativeProgramPath('dwcp-guard');
  const { succeeded, stdout } = host.run({ command, args: ['--watchdogs', ...guardsDevices] });
  if (!succeeded)
    return warningFinding(
      NAME,
      'unknown, because the guard does not say',
      `${command} --watchdogs`,
    );
  const [kind, summary = '', remedy = ''] = stdout.split('\n');
  if (kind === 'hardware') return okFinding(NAME, summary);
  const value = kind === 'none' ? `this host cannot protect VMs: ${summary}` : summary;
  return warningFinding(NAME, value, remedy);
}
