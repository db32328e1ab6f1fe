/** Computes the value of a feature flag on one host. */
import type { Flag, FlagRule, FlagValue } from '../../ports/rollout.ts';
import { BUCKET_COUNT, bucketOf } from './buckets.ts';
import { includesHost, type Rollout } from './rollout.ts';

export function evaluateFlag(
  flag: Flag,
  host: string,
  rule: FlagRule,
  rollout: Rollout | null,
): FlagValue {
  if (rule.enabled === false) return { value: false, reason: 'DISABLED' };
  if (rule.deny?.includes(host)) return { value: false, reason: 'TARGETING_MATCH' };
  if (rule.allow?.includes(host)) return { value: true, reason: 'TARGETING_MATCH' };
  if (rollout !== null) return { value: includesHost(rollout, host), reason: 'SPLIT' };
  if (rule.percent === undefined) return { value: true, reason: 'DEFAULT' };
  return { value: bucketOf(flag, host) < (rule.percent / 100) * BUCKET_COUNT, reason: 'SPLIT' };
}
