/** The state of this host's end of one stream. */
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { LocalStreamEndpoint, OpenRequest, StreamMessage } from './types.ts';

/**
 * A writer is `waiting` until the link is up, and `opening` until the reader answers. A reader is
 * `draining` once it knows the stream's size. A stream may close in any phase.
 */
type Phase = 'waiting' | 'opening' | 'writing' | 'ended' | 'reading' | 'draining';

const TRANSITIONS: Transitions<Phase> = {
  waiting: ['opening'],
  opening: ['writing'],
  writing: ['ended'],
  ended: [],
  reading: ['draining'],
  draining: [],
};

export class Stream {
  readonly end: LocalStreamEndpoint;
  readonly openRequest: OpenRequest;
  readonly phase: PhaseMachine<Phase>;
  /** When the stream fails unless its link comes up. Null while the link is up. */
  linkUpDeadlineUs: number | null = null;
  /** Since when the link has been up without a data connection. */
  dataLostAtUs: number | null = null;
  sizeBytes = 0;

  constructor(end: LocalStreamEndpoint, { name, header }: OpenRequest) {
    this.end = end;
    this.openRequest = header === undefined ? { name } : { name, header };
    this.phase = new PhaseMachine(
      'a stream',
      TRANSITIONS,
      end.side === 'writer' ? 'waiting' : 'reading',
    );
  }

  /** What this end tells the other. */
  state(): StreamMessage {
    const { id } = this.end;
    switch (this.phase.current) {
      case 'waiting':
      case 'opening':
        return { id, type: 'opening', ...this.openRequest };
      case 'writing':
        return { id, type: 'writing' };
      case 'ended':
        return { id, type: 'ended', sizeBytes: this.sizeBytes };
      case 'reading':
      case 'draining':
        return { id, type: 'reading' };
    }
  }
}
