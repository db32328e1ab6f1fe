/**
 * Assembles a `DwcpNode` around `spawnNode`: the protocols to spawn with it, and the public API on
 * top of the spawned actors. Real and simulated nodes share this code.
 */
import type { StartNodeOptions } from '../../api.ts';
import type { StateStore } from '../../ports/group/shared-state.ts';
import type { LinkSamples } from '../../system/link-samples.ts';
import { EmbedderServices } from '../embedder/services.ts';
import type { ActorHost } from '../host/system.ts';
import { forecastActor, LinkForecasts } from '../placement/link-forecasts.ts';
import type { Protocol } from '../protocols.ts';
import { NodeFlags } from '../rollout/flags.ts';
import { StateFacade } from '../sync/state/facade.ts';
import { RunningNode, type RunningOptions, type RunningParts } from './running-node.ts';
import type { SpawnedNode } from './spawn.ts';
import { PROTOCOLS } from './spawn.ts';

export type AssemblyOptions = RunningOptions & Pick<StartNodeOptions, 'actors' | 'resumeGraceMs'>;

export interface AssemblyParts {
  readonly host: ActorHost;
  readonly stateStore: StateStore;
  readonly linkSamples: LinkSamples;
}

export class NodeAssembly {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly Protocol[];
  readonly #options: AssemblyOptions;
  readonly #parts: AssemblyParts;
  readonly #state: StateFacade;
  readonly #flags: NodeFlags;
  readonly #embedder: EmbedderServices;

  /** Throws if the definition of an embedder's actor is invalid. */
  constructor(options: AssemblyOptions, parts: AssemblyParts) {
    this.#options = options;
    this.#parts = parts;
    this.#state = new StateFacade(parts.stateStore);
    this.#flags = new NodeFlags(options.id);
    this.#embedder = new EmbedderServices(options);
    const own = [this.#flags.protocol, this.#state.protocol, ...this.#embedder.protocols];
    this.protocols = [...PROTOCOLS, ...own];
  }

  start(node: SpawnedNode, parts: RunningParts): RunningNode {
    const forecasts = new LinkForecasts(node.view, this.#parts.linkSamples);
    this.#parts.host.spawn(forecastActor(forecasts));
    const facades = { state: this.#state, flags: this.#flags, embedder: this.#embedder, forecasts };
    return new RunningNode(this.#options, node, { ...parts, ...facades });
  }

  /** Makes VMs wait to come to this host, until the returned function is called. */
  holdAdmissions(): () => void {
    return this.#embedder.gate.hold();
  }

  /** Stops the actors, and waits for the state store's pending writes. */
  async close(): Promise<void> {
    await shutDown(this.#parts.host);
    await this.#state.close();
  }
}

export function shutDown(host: ActorHost): Promise<void> {
  return new Promise((resolve) => host.shutdown(resolve));
}
