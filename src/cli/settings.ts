/** `dwcp config get`, `set` and `unset`. */

import type { Setting } from '../ports/settings.ts';
import { formatSetting } from '../protocols/settings/format.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { formatTable, printResult } from './output.ts';

/** Keeps a line short in a large cluster. `--json` lists every host. */
const HOSTS_SHOWN_MAX = 8;

export async function getSettings(
  key: string | undefined,
  options: ConnectionOptions,
): Promise<void> {
  const { json } = await withAgent(options, (client) =>
    client.call('listSettings', { key: key ?? '' }),
  );
  const settings: readonly Setting[] = JSON.parse(json);
  const rows = settings.map(({ key, value, source }) => [
    key,
    formatSetting(key, value),
    source === 'host' ? "this host's file" : source,
  ]);
  const lines = [formatTable(['SETTING', 'VALUE', 'FROM'], rows), ...describeOverrides(settings)];
  printResult(options, key ? settings[0] : { settings }, lines.join('\n'));
}

/** Null restores the default. */
export async function changeSetting(
  key: string,
  value: string | null,
  options: ConnectionOptions,
): Promise<void> {
  const { json } = await withAgent(options, (client) =>
    value === null
      ? client.call('unsetSetting', { key })
      : client.call('setSetting', { key, value }),
  );
  const setting: Setting = JSON.parse(json);
  const text = `${key} is ${formatSetting(key, setting.clusterValue)} in the cluster${value === null ? ', the default' : ''}`;
  printResult(options, setting, [text, ...describeOverrides([setting])].join('\n'));
}

export function describeOverrides(settings: readonly Setting[]): readonly string[] {
  return settings.flatMap(({ key, clusterValue, overrides }) => {
    const all = Object.entries(overrides).map(
      ([host, value]) => `${host} (${formatSetting(key, value)})`,
    );
    if (all.length === 0) return [];
    const hosts = [
      ...all.slice(0, HOSTS_SHOWN_MAX),
      ...(all.length > HOSTS_SHOWN_MAX ? ['...'] : []),
    ];
    return `${key} (${formatSetting(key, clusterValue)}) is overridden in the file of ${hosts.join(', ')}`;
  });
}
