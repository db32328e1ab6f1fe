/**
 * The states of a queue pair, as the verbs API defines them.
 *
 *     RESET -> INIT -> RTR -> RTS <-> SQD
 *                              |       |
 *                             SQE -----+      any -> ERROR, any -> RESET
 *
 * A reliable connection goes to ERROR and not to SQE; SQE is there for callers that ask which changes are legal.
 */
export type QueuePairState = 'RESET' | 'INIT' | 'RTR' | 'RTS' | 'SQD' | 'SQE' | 'ERROR';

const NEXT: Readonly<Record<QueuePairState, readonly QueuePairState[]>> = {
  RESET: ['INIT'],
  INIT: ['INIT', 'RTR'],
  RTR: ['RTS'],
  RTS: ['RTS', 'SQD'],
  SQD: ['SQD', 'RTS'],
  SQE: ['RTS'],
  ERROR: [],
};

export function mayModify(from: QueuePairState, to: QueuePairState): boolean {
  return to === 'RESET' || to === 'ERROR' || NEXT[from].includes(to);
}

/**
 * True in states that accept work requests for the send queue. In SQD they are queued but not
 * processed.
 */
export function mayPostSend(state: QueuePairState): boolean {
  return state === 'RTS' || state === 'SQD' || state === 'SQE' || state === 'ERROR';
}

export function mayPostReceive(state: QueuePairState): boolean {
  return state !== 'RESET';
}

/** True in states that answer packets. In other states the peer retries and finally gives up. */
export function responds(state: QueuePairState): boolean {
  return state === 'RTR' || state === 'RTS' || state === 'SQD' || state === 'SQE';
}

/** True in states that flush posted work instead of executing the work. */
export function flushes(state: QueuePairState): boolean {
  return state === 'ERROR' || state === 'SQE';
}
