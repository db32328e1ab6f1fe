/** The parts of a node that run the embedder's code. Real and simulated nodes share them. */
import type { DwcpNode, StartNodeOptions } from '../../api.ts';
import type { Protocol } from '../protocols.ts';
import { EmbedderActors } from './actors/facade.ts';
import { EmbedderDocuments } from './documents/facade.ts';
import type { EmbedderParts } from './parts.ts';
import { EmbedderStreams, type StreamsSettings } from './streams/facade.ts';

export type EmbedderApi = Pick<DwcpNode, 'actor' | 'documents' | 'streams'>;

export class EmbedderServices {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly Protocol[];
  readonly #actors: EmbedderActors;
  readonly #documents = new EmbedderDocuments();
  readonly #streams: EmbedderStreams;

  /** Throws if an actor's definition is invalid. */
  constructor(options: Pick<StartNodeOptions, 'actors'> & StreamsSettings) {
    this.#actors = new EmbedderActors(options.actors ?? []);
    this.#streams = new EmbedderStreams(options, this.#actors.succession);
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

  /** Call it while the links are still up, so that the peers learn of the stop. */
  stop(): Promise<void> {
    // Streams go first, so that their peers hear of a stop, and not of an actor's aborted signal.
    const told = this.#streams.stop();
    this.#actors.stop();
    return told;
  }
}
