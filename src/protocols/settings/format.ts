/** Shows a setting's value with its unit. The end of the key names the unit, also in a later release. */
import type { SettingValue } from '../../ports/settings.ts';
import { formatExactDuration, formatRate } from '../../util/units.ts';

export function formatSetting(key: string, value: SettingValue): string {
  if (typeof value !== 'number') return value === '' ? 'empty' : String(value);
  if (key.endsWith('Ms')) return formatExactDuration(value);
  if (key.endsWith('Bandwidth')) return value === 0 ? 'unlimited' : formatRate(value);
  return String(value);
}
