/**
 * Cleans up after an interrupted demo or benchmark, so that it leaves no process, VM, network
 * namespace or file behind.
 */

type CleanUp = () => Promise<void> | void;

const INTERRUPT_SIGNALS = ['SIGINT', 'SIGTERM'] as const;
const EXIT_INTERRUPTED = 130;
const cleanUps: CleanUp[] = [];
let pendingExit: Promise<never> | undefined;

/**
 * Runs `cleanUp` exactly once: after `work` succeeds or fails, or when a signal arrives first.
 * After a signal the promise never settles, because a failure of `work` would end the process in
 * the middle of the clean-ups.
 */
export async function withCleanUp<T>(cleanUp: CleanUp, work: () => Promise<T>): Promise<T> {
  if (cleanUps.length === 0)
    for (const signal of INTERRUPT_SIGNALS) process.on(signal, onInterruptSignal);
  let cleanUpPromise: Promise<void> | undefined;
  const cleanUpOnce = (): Promise<void> => {
    cleanUpPromise ??= Promise.resolve().then(cleanUp);
    return cleanUpPromise;
  };
  cleanUps.push(cleanUpOnce);
  try {
    return await work();
  } finally {
    await (pendingExit ?? cleanUpOnce()).finally(async () => {
      await pendingExit;
      cleanUps.splice(cleanUps.indexOf(cleanUpOnce), 1);
      if (cleanUps.length === 0)
        for (const signal of INTERRUPT_SIGNALS) process.off(signal, onInterruptSignal);
    });
  }
}

/** Tools that end a process group, like timeout(1), send two signals. The second must not cut the clean-up short. */
function onInterruptSignal(): void {
  pendingExit ??= cleanUpAndExit();
}

/** Clean-ups run in reverse order, because a later resource may depend on an earlier resource. */
async function cleanUpAndExit(): Promise<never> {
  for (let cleanUp = cleanUps.pop(); cleanUp !== undefined; cleanUp = cleanUps.pop()) {
    try {
      await cleanUp();
    } catch (error) {
      console.error(error);
    }
  }
  process.exit(EXIT_INTERRUPTED);
}
