import { DwcpError } from '../../src/util/errors.ts';

/** A setting such as `hosts=3,7`, or `none`. Throws `ERR_DWCP_USAGE` for a number outside the range. */
export function parseCounts<Key extends string>(
  settings: Readonly<Record<Key, string>>,
  key: Key,
  min: number,
  max: number,
): readonly number[] {
  const counts = settings[key] === 'none' ? [] : settings[key].split(',').map(Number);
  if (counts.every((count) => Number.isInteger(count) && count >= min && count <= max))
    return counts;
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    `${key}=${settings[key]}: wants whole numbers from ${min} to ${max}`,
  );
}
