/** The parts of a node that run the embedder's code. Real and simulated nodes share them. */
import type { DwcpNode, StartNodeOptions } from '../../api.ts';
import { assert } from '../../util/assert.ts';
import type { Protocol } from '../protocols.ts';
import { EmbedderActors } from './actors/facade.ts';
import { EmbedderDocuments } from './documents/facade.ts';
import { EachVm } from './each-vm/facade.ts';
import type { EmbedderParts } from './parts.ts';
import { StartupGate, startupGates } from './startup-gate.ts';
import { EmbedderStreams, type StreamsSettings } from './streams/facade.ts';

export type EmbedderApi = Pick<DwcpNode, 'actor' | 'eachVm' | 'documents' | 'elect' | 'streams'>;

export class EmbedderServices {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly Protocol[];
  readonly gate: StartupGate = new StartupGate();
  readonly #actors: EmbedderActors;
  readonly #documents = new EmbedderDocuments();
  readonly #streams: EmbedderStreams;
  #eachVm: EachVm | null = null;

  /** Throws if an actor's definition is invalid. */
  constructor(options: Pick<StartNodeOptions, 'actors'> & StreamsSettings) {
    this.#actors = new EmbedderActors(options.actors ?? [], (parts, scheduler) => {
      const { succession } = this.#actors;
      this.#eachVm = new EachVm(parts, { scheduler, gate: this.gate, succession });
      parts.view.preparations = this.#eachVm;
    });
    this.#streams = new EmbedderStreams(options, this.#actors.succession);
    this.protocols = [this.#actors, this.#documents, this.#streams].flatMap(
      ({ protocols }) => protocols,
    );
  }

  /** Returns the public interface. The embedder's actors start after the current call stack. */
  start(parts: EmbedderParts): EmbedderApi {
    assert(this.#eachVm !== null, "the embedder's protocols have been spawned");
    startupGates.set(parts.node, this.gate);
    return {
      actor: this.#actors.start(parts),
      eachVm: this.#eachVm.start(parts),
      ...this.#documents.start(parts, this.#actors.succession),
      streams: this.#streams.start(parts),
    };
  }

  warnings(): readonly string[] {
    return this.#documents.warnings();
  }

  /** Call it while the links are still up, so that the peers learn of the stop. */
  async stop(): Promise<void> {
    this.#eachVm?.stop();
    // Streams go first, so that their peers hear of a stop, and not of an actor's aborted signal.
    const told = [this.#documents.stop(), this.#streams.stop()];
    this.#actors.stop();
    await Promise.all(told);
  }
}
