/** The parts of a node that run the embedder's code. Real and simulated nodes share them. */
import type { DwcpNode, StartNodeOptions } from '../../api.ts';
import type { Protocol } from '../protocols.ts';
import { EmbedderActors } from './actors/facade.ts';
import { EmbedderDocuments } from './documents/facade.ts';
import type { EmbedderParts } from './parts.ts';
import { EmbedderStreams } from './streams/facade.ts';

export type EmbedderApi = Pick<DwcpNode, 'actor' | 'documents' | 'streams'>;

export class EmbedderServices {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly Protocol[];
  readonly #actors: EmbedderActors;
  readonly #documents = new EmbedderDocuments();
  readonly #streams = new EmbedderStreams();

  /** Throws if an actor's definition is invalid. */
  constructor({ actors = [] }: Pick<StartNodeOptions, 'actors'>) {
    this.#actors = new EmbedderActors(actors);
    this.protocols = [this.#actors, this.#documents, this.#streams].flatMap(
      ({ protocols }) => protocols,
    );
  }

  /** Returns the public interface. The embedder's actors start after the current call stack. */
  start(parts: EmbedderParts): EmbedderApi {
    return {
      actor: this.#actors.start(parts),
      documents: this.#documents.start(parts),
      streams: this.#streams.start(parts),
    };
  }
}
