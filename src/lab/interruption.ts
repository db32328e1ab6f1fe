/**
 * Cleans up after an interrupted demo or benchmark, so that it leaves no process, VM, network
 * namespace or file behind.
 */

type CleanUp = () => Promise<void> | void;

const SIGNALS = ['SIGINT', 'SIGTERM'] as const;
const EXIT_INTERRUPTED = 130;
const cleanUps: CleanUp[] = [];
let ending: Promise<never> | undefined;

/**
 * Runs `cleanUp` exactly once: after `work` succeeds or fails, or when a signal arrives first.
 * After a signal the promise never settles, because a failure of `work` would end the process in
 * the middle of the clean-ups.
 */
export async function cleanedUp<T>(cleanUp: CleanUp, work: () => Promise<T>): Promise<T> {
  if (cleanUps.length === 0) for (const signal of SIGNALS) process.on(signal, interrupted);
  let cleaning: Promise<void> | undefined;
  const once = (): Promise<void> => {
    cleaning ??= Promise.resolve().then(cleanUp);
    return cleaning;
  };
  cleanUps.push(once);
  try {
    return await work();
  } finally {
    await (ending ?? once()).finally(async () => {
      await ending;
      cleanUps.splice(cleanUps.indexOf(once), 1);
      if (cleanUps.length === 0) for (const signal of SIGNALS) process.off(signal, interrupted);
    });
  }
}

/** Tools that end a process group, like timeout(1), send two signals. The second must not cut the clean-up short. */
function interrupted(): void {
  ending ??= cleanUpAndExit();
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
