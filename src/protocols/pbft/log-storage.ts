import type { Completion } from '../../util/errors.ts';
import type { PbftRecord } from './types.ts';

/** The durable records of a PBFT member. Writes complete in call order. */
export interface PbftLog {
  /** With `replaces`, the records atomically replace the whole log. */
  write(records: readonly PbftRecord[], replaces: boolean, done: Completion<void>): void;
}

export interface OpenedPbftLog {
  readonly log: PbftLog;
  readonly records: readonly PbftRecord[];
}
