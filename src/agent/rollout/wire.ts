/**
 * Handles the admin service's rollout call. Requests and flags are the types of `ports/rollout.ts`,
 * encoded as JSON.
 */
import type { Flags, RolloutOrder } from '../../ports/rollout.ts';
import { DwcpError } from '../../util/errors.ts';

/**
 * Applies the roll-out request in `orderJson`, unless it is empty, and returns all feature flags.
 */
export async function answerRollout(
  flags: Flags,
  orderJson: string,
  operator: string,
): Promise<{ flagsJson: string }> {
  if (orderJson !== '') await flags.order(parseOrder(orderJson), operator);
  return { flagsJson: JSON.stringify(flags.list()) };
}

function parseOrder(json: string): RolloutOrder {
  try {
    return JSON.parse(json) as RolloutOrder;
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_USAGE', 'the rollout request is not JSON', {
      hint: 'Use the dwcp command of the same release as the agent.',
      cause,
    });
  }
}
