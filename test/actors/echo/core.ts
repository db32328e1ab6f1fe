/**
 * The core of the example protocol: it greets a host whose link comes up, and answers other hosts'
 * greetings.
 */
export interface Echo {
  readonly number: number;
  readonly isAnswer: boolean;
}

export type EchoInput =
  | { readonly type: 'peerUp'; readonly peer: string }
  | { readonly type: 'heard'; readonly peer: string; readonly echo: Echo };

export interface EchoEffect {
  readonly type: 'send';
  readonly to: string;
  readonly echo: Echo;
}

export class EchoCore {
  /** The greeting number that each peer has echoed back. */
  readonly answered: Map<string, number> = new Map();
  #number = 0;

  step(input: EchoInput): readonly EchoEffect[] {
    if (input.type === 'peerUp') {
      this.#number += 1;
      return [{ type: 'send', to: input.peer, echo: { number: this.#number, isAnswer: false } }];
    }
    const { peer, echo } = input;
    if (!echo.isAnswer) return [{ type: 'send', to: peer, echo: { ...echo, isAnswer: true } }];
    this.answered.set(peer, echo.number);
    return [];
  }
}
