/**
 * Assembles a `DwcpNode` around `spawnNode`: the protocols to spawn with it, and the public API on
 * top of the spawned actors. Real and simulated nodes share this code.
 */
import type { StartNodeOptions } from '../../api.ts';
import type { StateStore } from '../../ports/group/shared-state.ts';
import type { LinkSampleStore } from '../../system/link-samples.ts';
import { EmbedderServices } from '../embedder/services.ts';
import type { ActorHost } from '../host/system.ts';
import { forecastActor, LinkForecasts } from '../placement/link-forecasts.ts';
import type { PeerProtocol } from '../protocols.ts';
import { NodeFlags } from '../rollout/flags.ts';
import { SharedStateFacade } from '../sync/state/facade.ts';
import {
  RunningNode,
  type RunningNodeDependencies,
  type RunningNodeOptions,
} from './running-node.ts';
import { BASE_PROTOCOLS, type SpawnedNode } from './spawn.ts';

export type AssemblyOptions = RunningNodeOptions & Pick<StartNodeOptions, 'actors'>;

export interface AssemblyDependencies {
  readonly host: ActorHost;
  readonly stateStore: StateStore;
  readonly linkSamples: LinkSampleStore;
}

export class NodeAssembly {
  /** Pass these to `spawnNode`. */
  readonly protocols: readonly PeerProtocol[];
  readonly #options: AssemblyOptions;
  readonly #dependencies: AssemblyDependencies;
  readonly #sharedStateFacade: SharedStateFacade;
  readonly #flags: NodeFlags;
  readonly #embedder: EmbedderServices;

  /** Throws if the definition of an embedder's actor is invalid. */
  constructor(options: AssemblyOptions, dependencies: AssemblyDependencies) {
    this.#options = options;
    this.#dependencies = dependencies;
    this.#sharedStateFacade = new SharedStateFacade(dependencies.stateStore);
    this.#flags = new NodeFlags(options.id);
    this.#embedder = new EmbedderServices(options);
    const perNodeProtocols = [
      this.#flags.protocol,
      this.#sharedStateFacade.protocol,
      ...this.#embedder.protocols,
    ];
    this.protocols = [...BASE_PROTOCOLS, ...perNodeProtocols];
  }

  start(node: SpawnedNode, dependencies: RunningNodeDependencies): RunningNode {
    const forecasts = new LinkForecasts(node.view, this.#dependencies.linkSamples);
    this.#dependencies.host.spawn(forecastActor(forecasts));
    const facades = {
      state: this.#sharedStateFacade,
      flags: this.#flags,
      embedder: this.#embedder,
      forecasts,
    };
    return new RunningNode(this.#options, node, { ...dependencies, ...facades });
  }

  /** Makes VMs wait to come to this host, until the returned function is called. */
  blockVmArrivals(): () => void {
    return this.#embedder.gate.hold();
  }

  /** Stops the actors, and waits for the state store's pending writes. */
  async close(): Promise<void> {
    await shutDownActors(this.#dependencies.host);
    await this.#sharedStateFacade.close();
  }
}

export function shutDownActors(host: ActorHost): Promise<void> {
  return new Promise((resolve) => host.shutdown(resolve));
}
