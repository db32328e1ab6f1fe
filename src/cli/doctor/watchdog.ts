/** Checks which watchdog the guard would use. It reads only sysfs, because opening one arms it. */
import { DEFAULT_GUARD_SOCKET } from '../../ports/guard.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const NAME = 'watchdog';
const SYSFS = '/sys/class/watchdog';

export function probeWatchdog(host: Pick<DoctorHost, 'readText' | 'listDirectory'>): Finding {
  const guardsDevice = /^saved \/dev\/(\w+)/.exec(
    host.readText(`${DEFAULT_GUARD_SOCKET}.list`) ?? '',
  )?.[1];
  const hardware = host.listDirectory(SYSFS).flatMap((device) => {
    const read = (attribute: string) => host.readText(`${SYSFS}/${device}/${attribute}`);
    if (read('identity') === 'Software Watchdog') return [];
    return {
      name: `/dev/${device} (${read('identity') ?? 'unknown'})`,
      isTaken: read('state') === 'active' && device !== guardsDevice,
      isUnstoppable: read('nowayout') === '1',
    };
  });
  const usable = hardware.find(({ isTaken, isUnstoppable }) => !isTaken && !isUnstoppable);
  if (usable !== undefined) return okFinding(NAME, usable.name);
  const fallBack = (why: string, fix: string): Finding =>
    warningFinding(
      NAME,
      `${why}, so protected VMs rely on softdog, which covers neither a hung kernel nor a paused host`,
      fix,
    );
  const [first] = hardware;
  if (first === undefined)
    return fallBack('none in hardware', "load the board's driver, such as iTCO_wdt or sp5100_tco");
  return first.isTaken
    ? fallBack(`${first.name} is in use`, "unset systemd's RuntimeWatchdogSec, or stop its daemon")
    : fallBack(`${first.name} cannot be stopped`, 'load its driver with nowayout=0');
}
