/** Checks that systemd runs the agent, now and after a reboot. */
import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { AGENT_UNIT, LOCAL_UNIT_DIRECTORY, PACKAGED_UNIT_DIRECTORY } from '../systemd-unit.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

const FINDING_NAME = 'service';
const LOCAL_AGENT_UNIT_PATH = `${LOCAL_UNIT_DIRECTORY}/${AGENT_UNIT}`;
const RESTART_COMMAND = 'systemctl restart dwcp';
const ENABLE_COMMAND = 'systemctl enable --now dwcp';

/** Empty without systemd, and before the host is set up. */
export function probeService(host: Pick<DoctorHost, 'access' | 'run'>): readonly Finding[] {
  const exists = (path: string): boolean => host.access(path) !== 'absent';
  if (!exists('/run/systemd/system') || !exists(DEFAULT_CONFIG_FILE)) return [];
  const { succeeded, stdout } = host.run({ command: 'systemctl', args: ['show', AGENT_UNIT] });
  if (!succeeded)
    return [warningFinding(FINDING_NAME, 'systemd does not answer', 'systemctl status dwcp')];
  const unit = Object.fromEntries(stdout.split('\n').map((line) => line.split(/=(.*)/)));
  return [checkUnit(unit, exists(`${PACKAGED_UNIT_DIRECTORY}/${AGENT_UNIT}`))];
}

type UnitProperty =
  | 'LoadState'
  | 'ActiveState'
  | 'SubState'
  | 'UnitFileState'
  | 'StatusText'
  | 'Type'
  | 'FragmentPath';

function checkUnit(unit: Partial<Record<UnitProperty, string>>, isPackaged: boolean): Finding {
  const problem = (what: string, ...steps: string[]): Finding =>
    warningFinding(FINDING_NAME, `${AGENT_UNIT} ${what}`, steps.join(' && '));
  const writeUnitsCommand = `dwcp service --write ${LOCAL_UNIT_DIRECTORY}`;
  if (unit.LoadState === 'masked')
    return problem('is masked', 'systemctl unmask dwcp', ENABLE_COMMAND);
  if (unit.LoadState === 'not-found')
    return problem('is not installed', writeUnitsCommand, ENABLE_COMMAND);
  if (unit.Type !== 'notify' && unit.FragmentPath === LOCAL_AGENT_UNIT_PATH) {
    const replaceOldUnitCommand = isPackaged
      ? `mv ${LOCAL_AGENT_UNIT_PATH} ${LOCAL_AGENT_UNIT_PATH}.old`
      : writeUnitsCommand;
    const what = `in ${LOCAL_UNIT_DIRECTORY} is from a release before 0.3.0, and hides a failed start`;
    return problem(what, replaceOldUnitCommand, 'systemctl reenable dwcp', RESTART_COMMAND);
  }
  if (unit.ActiveState === 'failed' || unit.SubState === 'auto-restart') {
    const cause = unit.StatusText || 'see "journalctl -u dwcp -p err"';
    return problem(`has failed: ${cause}`, `fix that, then: ${RESTART_COMMAND}`);
  }
  if (unit.UnitFileState === 'disabled') return problem('does not start at boot', ENABLE_COMMAND);
  if (unit.ActiveState !== 'active')
    return problem(`is ${unit.ActiveState}`, 'systemctl start dwcp');
  return okFinding(FINDING_NAME, `${AGENT_UNIT} is running, and starts at boot`);
}
