/** Why a VM's process ended, in the words of the history, where its `RunEnding` does not tell. */
export const END_REASONS = {
  powerButton: 'its guest was asked to shut down',
  forced: 'it was forced off',
  hostShutdown: 'it shut down with its host',
  savedAtShutdown: "its memory was saved for its host's shutdown",
  parkedAtShutdown:
    'its host shut down while it was paused for lack of a lease, and tried to save its memory',
  killedAtShutdown: "it was killed, because it did not shut down in time for its host's shutdown",
  guard: 'the guard killed it, because its host did not renew its lease in time',
  guardWithoutAgent: 'its lease ran out while its agent was down, and the guard kills such a VM',
  takeover: 'another host had taken it over',
  withHost: 'it ended with its host',
  unwatched: 'it ended while no agent watched it',
} as const;

export function reasonOfStop(isForced: boolean, isHostShutdown: boolean): string {
  if (isHostShutdown) return isForced ? END_REASONS.killedAtShutdown : END_REASONS.hostShutdown;
  return isForced ? END_REASONS.forced : END_REASONS.powerButton;
}
