/** The parts of a node that run the embedder's code. Real and simulated nodes share them. */
import type { DwcpNode, StartNodeOptions } from '../../api.ts';
import type { Protocol } from '../protocols.ts';
import { EmbedderActors } from './actors/facade.ts';
import { EmbedderDocuments } from './documents/facade.ts';
import type { EmbedderParts } from './parts.ts';
import { StartupGate, startupGates } from './startup-gate.ts';
import { EmbedderStreams, type StreamsSettings } from './streams/facade.ts';

export type EmbedderApi = Pick<DwcpNode, 'actor' | 'documents' | 'elect' | 'streams'>;

export class EmbedderServices {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly Protocol[];
  readonly #gate = new StartupGate();
  readonly #actors: EmbedderActors;
  readonly #documents = new EmbedderDocuments();
  readonly #streams: EmbedderStreams;

  /** Throws if an actor's definition is invalid. */
  constructor(options: Pick<StartNodeOptions, 'actors'> & StreamsSettings) {
    this.#actors = new EmbedderActors(options.actors ?? []);
    this.#streams = new EmbedderStreams(options);
    this.protocols = [this.#actors, this.#documents, this.#streams].flatMap(
      ({ protocols }) => protocols,
    );
  }

  /** Returns the public interface. The embedder's actors start after the current call stack. */
  start(parts: EmbedderParts): EmbedderApi {
    startupGates.set(parts.node, this.#gate);
    return {
      actor: this.#actors.start(parts),
      ...this.#documents.start(parts),
      streams: this.#streams.start(parts),
    };
  }

  warnings(): readonly string[] {
    return this.#documents.warnings();
  }

  /** Call it while the links are still up, so that the peers learn of the stop. */
  async stop(): Promise<void> {
    await Promise.all([this.#documents.stop(), this.#streams.stop()]);
  }
}
