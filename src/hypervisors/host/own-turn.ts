/**
 * Gives work that takes milliseconds a turn of the event loop to itself. The checks of several VMs
 * often become ready together, and in one turn they would hold up Raft's heartbeats.
 */

const eventLoopTurnWaiters: (() => void)[] = [];

/** Resolves for one caller in each turn, in the order of the calls. */
export function awaitOwnEventLoopTurn(): Promise<void> {
  return new Promise((resolve) => {
    // An immediate that is set during I/O still runs in that turn, before any timer.
    if (eventLoopTurnWaiters.push(resolve) === 1)
      setImmediate(() => setImmediate(resolveNextWaiter));
  });
}

function resolveNextWaiter(): void {
  eventLoopTurnWaiters.shift()?.();
  if (eventLoopTurnWaiters.length > 0) setImmediate(resolveNextWaiter);
}
