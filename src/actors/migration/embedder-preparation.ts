/** Performs the effects with which a migration's destination asks the embedder's program. */
import { type DestinationInput, vmNameAndEpoch } from '../../protocols/migration/destination.ts';
import type { ActorContext } from '../host/system.ts';
import type { DestinationSessionOptions } from './destination-options.ts';

export class EmbedderPreparation {
  readonly #options: DestinationSessionOptions;
  #endPreparation: () => void = () => {};

  constructor(options: DestinationSessionOptions) {
    this.#options = options;
  }

  readonly needsPreparation = (): boolean =>
    this.#options.getEmbedderPreparations().isPreparationNeeded();

  request<M>(context: ActorContext<M>, toMessage: (input: DestinationInput) => M): void {
    const { getEmbedderPreparations, from, begin } = this.#options;
    const done = context.completion<void>((outcome) =>
      toMessage({ type: 'programAnswered', outcome }),
    );
    const reportWaiting = context.listener<null>(() => toMessage({ type: 'incomingProgress' }));
    const request = {
      vm: vmNameAndEpoch(begin).guestName,
      from,
      onWait: () => void reportWaiting(null),
    };
    context.effect(() => {
      this.#endPreparation = getEmbedderPreparations().prepare(request, done);
    });
  }

  /** The migration is over, or is being given up. */
  end(): void {
    this.#endPreparation();
  }
}
