/** Checks that systemd runs the agent, now and after a reboot. */
import { DEFAULT_CONFIG_FILE } from '../../agent/config-file.ts';
import { AGENT_UNIT, LOCAL_UNITS, PACKAGED_UNITS } from '../systemd-unit.ts';
import { type Finding, okFinding, warning } from './finding.ts';
import type { DoctorHost } from './host.ts';

const NAME = 'service';
const LOCAL_UNIT = `${LOCAL_UNITS}/${AGENT_UNIT}`;
const RESTART = 'systemctl restart dwcp';
const ENABLE = 'systemctl enable --now dwcp';

/** Empty without systemd, and before the host is set up. */
export function probeService(host: Pick<DoctorHost, 'access' | 'run'>): readonly Finding[] {
  const exists = (path: string): boolean => host.access(path) !== 'absent';
  if (!exists('/run/systemd/system') || !exists(DEFAULT_CONFIG_FILE)) return [];
  const { succeeded, output } = host.run({ command: 'systemctl', args: ['show', AGENT_UNIT] });
  if (!succeeded) return [warning(NAME, 'systemd does not answer', 'systemctl status dwcp')];
  const unit = Object.fromEntries(output.split('\n').map((line) => line.split(/=(.*)/)));
  return [checkUnit(unit, exists(`${PACKAGED_UNITS}/${AGENT_UNIT}`))];
}

type Property =
  | 'LoadState'
  | 'ActiveState'
  | 'SubState'
  | 'UnitFileState'
  | 'StatusText'
  | 'Type'
  | 'FragmentPath';

function checkUnit(unit: Partial<Record<Property, string>>, isPackaged: boolean): Finding {
  const problem = (what: string, ...steps: string[]): Finding =>
    warning(NAME, `${AGENT_UNIT} ${what}`, steps.join(' && '));
  const write = `dwcp service --write ${LOCAL_UNITS}`;
  if (unit.LoadState === 'masked') return problem('is masked', 'systemctl unmask dwcp', ENABLE);
  if (unit.LoadState === 'not-found') return problem('is not installed', write, ENABLE);
  if (unit.Type !== 'notify' && unit.FragmentPath === LOCAL_UNIT) {
    const replace = isPackaged ? `mv ${LOCAL_UNIT} ${LOCAL_UNIT}.old` : write;
    const what = `in ${LOCAL_UNITS} is from an older release, and hides a failed start`;
    return problem(what, replace, 'systemctl reenable dwcp', RESTART);
  }
  if (unit.ActiveState === 'failed' || unit.SubState === 'auto-restart') {
    const cause = unit.StatusText || 'see "journalctl -u dwcp -p err"';
    return problem(`has failed: ${cause}`, `fix that, then: ${RESTART}`);
  }
  if (unit.UnitFileState === 'disabled') return problem('does not start at boot', ENABLE);
  if (unit.ActiveState !== 'active')
    return problem(`is ${unit.ActiveState}`, 'systemctl start dwcp');
  return okFinding(NAME, `${AGENT_UNIT} is running, and starts at boot`);
}
