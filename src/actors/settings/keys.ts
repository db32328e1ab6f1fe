/** Checks the key that an operator gave, and says where one belongs that is no setting. */
import { isSettingKey, SETTING_KEYS, type SettingKey } from '../../protocols/settings/table.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatValue } from '../../util/input/invalid.ts';
import { isOneTypoApart } from '../../util/input/typos.ts';

/** The parts of an agent's file that protect a host from the other members. */
const NEVER_IN_THE_LOG: Readonly<Record<string, readonly string[]>> = {
  programs: ['fencing.command', 'network.hook', 'qemu.binary', 'qemu.args', 'qemu.env'],
  'fence devices': ['fencing.hosts'],
  secrets: ['identity', 'cache.secretFile'],
  'allow lists': [
    ...['qemu.allow', 'libvirt.allow', 'network.allow'],
    ...['admin.operators', 'metrics.hosts', 'page.actions'],
  ],
};

export function validateSettingKey(key: string): SettingKey {
  if (isSettingKey(key)) return key;
  const what = `${formatValue(key)} is not a setting of the cluster`;
  const [kind] =
    Object.entries(NEVER_IN_THE_LOG).find(([, sections]) =>
      sections.some((section) => `${key}.`.startsWith(`${section}.`)),
    ) ?? [];
  if (kind !== undefined) {
    const why = `${kind} are never kept in the cluster's log, because any member can read and write it`;
    throw new DwcpError('ERR_DWCP_USAGE', `${what}: ${why}`, {
      hint: "Set it in each host's configuration file, and restart the agent there.",
    });
  }
  const similarKeys = SETTING_KEYS.filter((each) => resembles(`${key}`, each));
  throw new DwcpError('ERR_DWCP_USAGE', what, {
    hint:
      similarKeys.length > 0
        ? `Did you mean ${similarKeys.join(' or ')}?`
        : '"dwcp config get" lists the settings. Every other key goes into a host\'s configuration file.',
  });
}

/** Allows for a typo, a missing unit, and a wrong or missing section. */
function resembles(given: string, key: SettingKey): boolean {
  const [one, other] = [given.toLowerCase(), key.toLowerCase()];
  const nameOf = (text: string): string => text.replace(/^.*\.|(?<=\w{3})ms$/g, '');
  return isOneTypoApart(one, other) || isOneTypoApart(nameOf(one), nameOf(other));
}
