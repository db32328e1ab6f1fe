/** The settings of a benchmark, chosen with `--set KEY=VALUE`. */
import { DwcpError } from '../src/util/errors.ts';
import type { BenchRunOptions } from './document.ts';

/** Returns `defaults` overridden by `settings`. Throws on a key that `defaults` lacks. */
export function resolveSettings<Key extends string>(
  defaults: Readonly<Record<Key, string>>,
  settings: BenchRunOptions['settings'],
): Readonly<Record<Key, string>> {
  for (const key of settings?.keys() ?? []) {
    if (key in defaults) continue;
    const known = Object.entries(defaults).map(([each, value]) => `${each}=${value}`);
    throw new DwcpError('ERR_DWCP_USAGE', `this benchmark has no setting "${key}"`, {
      hint: `It has: ${known.join(' ')}.`,
    });
  }
  return { ...defaults, ...Object.fromEntries(settings ?? []) };
}
