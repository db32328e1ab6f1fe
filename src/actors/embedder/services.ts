/** The parts of a node that run the embedder's code. Real and simulated nodes share them. */

import type { DwcpNode } from '../../api/node.ts';
import type { StartNodeOptions } from '../../api.ts';
import { assert } from '../../util/assert.ts';
import type { PeerProtocol } from '../protocols.ts';
import { EmbedderActors } from './actors/facade.ts';
import type { EmbedderDependencies } from './dependencies.ts';
import { EmbedderDocuments } from './documents/facade.ts';
import { EachVm } from './each-vm/facade.ts';
import { StartupGate, startupGates } from './startup-gate.ts';
import { EmbedderStreams, type StreamsSettings } from './streams/facade.ts';

export type EmbedderApi = Pick<
  DwcpNode,
  'actor' | 'eachVm' | 'documents' | 'commit' | 'elect' | 'streams'
>;

export class EmbedderServices {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly PeerProtocol[];
  readonly gate: StartupGate = new StartupGate();
  readonly #actors: EmbedderActors;
  readonly #documents = new EmbedderDocuments();
  readonly #streams: EmbedderStreams;
  #eachVm: EachVm | null = null;

  /** Throws if an actor's definition is invalid. */
  constructor(options: Pick<StartNodeOptions, 'actors'> & StreamsSettings) {
    this.#actors = new EmbedderActors(options.actors ?? [], (dependencies, scheduler) => {
      const { restartTracker } = this.#actors;
      this.#eachVm = new EachVm(dependencies, { scheduler, gate: this.gate, restartTracker });
      dependencies.view.embedderPreparations = this.#eachVm;
    });
    this.#streams = new EmbedderStreams(options, this.#actors.restartTracker);
    this.protocols = [this.#actors, this.#documents, this.#streams].flatMap(
      ({ protocols }) => protocols,
    );
  }

  /** Returns the public interface. The embedder's actors start after the current call stack. */
  start(dependencies: EmbedderDependencies): EmbedderApi {
    assert(this.#eachVm !== null, "the embedder's protocols have been spawned");
    startupGates.set(dependencies.node, this.gate);
    return {
      actor: this.#actors.start(dependencies),
      eachVm: this.#eachVm.start(dependencies),
      ...this.#documents.start(dependencies, this.#actors.restartTracker),
      streams: this.#streams.start(dependencies),
    };
  }

  warnings(): readonly string[] {
    return this.#documents.warnings();
  }

  /** Call it while the links are still up, so that the peers learn of the stop. */
  async stop(): Promise<void> {
    this.#eachVm?.stop();
    // Streams go first, so that their peers hear of a stop, and not of an actor's aborted signal.
    const stopResults = [this.#documents.stop(), this.#streams.stop()];
    this.#actors.stop();
    await Promise.all(stopResults);
  }
}
