/** Logs a lost quorum and a leader that keeps changing. A routine election gets no line. */
import type { Logger } from 'pino';
import type { DwcpNode } from '../../api/node.ts';
import { describeNoQuorum } from '../health.ts';

/** An election takes up to three timeouts, and links need a moment after a start. */
const NO_LEADER_TIMEOUTS_MAX = 5;
const NO_LEADER_WARN_DELAY_MS_MIN = 5_000;
/** More elections than a reboot of each host in turn would cause. */
const FLAPPING_ELECTIONS_MIN = 5;
const FLAPPING_WINDOW_MS = 5 * 60_000;
const FLAPPING_WARNING = `the cluster elected a leader ${FLAPPING_ELECTIONS_MIN} times within ${FLAPPING_WINDOW_MS / 60_000} minutes`;
const FLAPPING_HINT =
  'Look for an overloaded host, a slow disk or a network that loses packets. If that is normal here, raise group.electionMs.';

/** Returns how to stop. */
export function logQuorumChanges(
  node: DwcpNode,
  logger: Pick<Logger, 'warn' | 'info'>,
  electionMs: number,
): () => void {
  const warnDelayMs = Math.max(NO_LEADER_WARN_DELAY_MS_MIN, NO_LEADER_TIMEOUTS_MAX * electionMs);
  let noLeaderTimer: NodeJS.Timeout | undefined;
  let isQuorumLost = false;
  let recentElections = 0;
  const onQuorumLost = (): void => {
    isQuorumLost = true;
    logger.warn(describeNoQuorum(node.group().problem));
  };
  const countElection = (): void => {
    if (recentElections === 0) setTimeout(() => (recentElections = 0), FLAPPING_WINDOW_MS).unref();
    recentElections += 1;
    if (recentElections === FLAPPING_ELECTIONS_MIN)
      logger.warn({ hint: FLAPPING_HINT }, FLAPPING_WARNING);
  };
  const onLeaderChange = (leader: string | null): void => {
    clearTimeout(noLeaderTimer);
    if (leader === null) noLeaderTimer = setTimeout(onQuorumLost, warnDelayMs).unref();
    else if (isQuorumLost) logger.info({ leader }, 'the cluster has a quorum again');
    else countElection();
    isQuorumLost = false;
  };
  onLeaderChange(node.group().leader);
  const subscription = node.events$.subscribe(
    (event) => event.type === 'leader' && onLeaderChange(event.leader),
  );
  return () => {
    clearTimeout(noLeaderTimer);
    subscription.unsubscribe();
  };
}
