/** The handlers of `dwcp config get`, `set` and `unset`. */
import type { Logger } from 'pino';
import type { admin } from '#wire';
import { actorsOf } from '../../actors/assembly/node-actors.ts';
import { validateSettingKey } from '../../actors/settings/keys.ts';
import type { DwcpNode } from '../../api/node.ts';

/** An empty key lists them all. */
export function answerListSettings(node: DwcpNode, key: string): admin.SettingsJson {
  if (key !== '') validateSettingKey(key);
  const settings = actorsOf(node).settings.lastKnown().list();
  return { json: JSON.stringify(settings.filter((each) => key === '' || each.key === key)) };
}

export async function answerChangeSetting(
  { node, logger }: { readonly node: DwcpNode; readonly logger?: Logger },
  { key, value }: { readonly key: string; readonly value: string | null },
  operator: string,
): Promise<admin.SettingsJson> {
  await node.settings.set(key, value);
  const setting = node.settings.list().find((each) => each.key === key);
  logger?.info({ operator }, `the cluster's setting ${key} is now ${setting?.clusterValue}`);
  return { json: JSON.stringify(setting) };
}
