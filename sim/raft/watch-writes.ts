import type { RaftLog, RaftWrite } from '../../src/protocols/raft/log-storage.ts';

/** `onEnd` hears how each write has ended before the replica does. */
export function watchWrites(
  log: RaftLog,
  onEnd: (write: RaftWrite, isDurable: boolean) => void,
): RaftLog {
  return {
    write: (write, done) =>
      log.write(write, (outcome) => {
        onEnd(write, outcome.ok);
        done(outcome);
      }),
    saveSnapshot: (...args) => log.saveSnapshot(...args),
    readSnapshot: (...args) => log.readSnapshot(...args),
    verifySnapshot: (...args) => log.verifySnapshot(...args),
    close: (done) => log.close(done),
  };
}
