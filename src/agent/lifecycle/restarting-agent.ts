/** Runs an agent until it is stopped or halts, and restarts it for a recovery or a rejoin. */

import { setTimeout as sleep } from 'node:timers/promises';
import { RestartNeededError } from '../../actors/consensus/cluster-errors.ts';
import { blockVmArrivals } from '../../actors/embedder/startup-gate.ts';
import type { StartAgentOptions } from '../../api/agent.ts';
import type { DwcpNode } from '../../api/node.ts';
import { VMS_WITHOUT_AGENT_HINT } from '../../ports/guard.ts';
import { DwcpError } from '../../util/errors.ts';
import { prepareRejoin } from '../admin/recovery.ts';
import { type AgentDependencies, type RunningAgent, runAgent } from '../agent.ts';
import type { AgentConfig } from '../config.ts';
import { EmbedderRun } from './embedder-run.ts';

export interface RestartingAgentDependencies extends Omit<AgentDependencies, 'rejoin'> {
  readonly onStart: StartAgentOptions['onStart'];
  /** Called at each start, once the ports listen. */
  readonly onReady: (agent: RunningAgent) => void;
}

type StopReason = 'stop' | 'rejoin' | DwcpError;

/** Lets the answer to `dwcp host rejoin` leave before the agent stops. */
const REJOIN_REPLY_GRACE_MS = 100;

/** One node, with its servers and the embedder's code. */
interface AgentRun {
  readonly running: RunningAgent;
  readonly embedderRun: EmbedderRun;
  /** Resolves with the first reason to stop. */
  readonly stopRequested: Promise<StopReason>;
  readonly requestStop: (why: StopReason) => void;
}

export class RestartingAgent {
  /** Resolves once everything has stopped: with the reason for a halt, or with null after `stop`. */
  readonly ended: Promise<DwcpError | null>;
  readonly #config: AgentConfig;
  readonly #dependencies: RestartingAgentDependencies;
  #currentRun: AgentRun;
  #isStopping = false;

  static async start(
    config: AgentConfig,
    dependencies: RestartingAgentDependencies,
  ): Promise<RestartingAgent> {
    return new RestartingAgent(config, dependencies, await startRun(config, dependencies));
  }

  private constructor(
    config: AgentConfig,
    dependencies: RestartingAgentDependencies,
    firstRun: AgentRun,
  ) {
    this.#config = config;
    this.#dependencies = dependencies;
    this.#currentRun = firstRun;
    this.ended = this.#runUntilStopped().catch(asDwcpError);
  }

  /** The current node, for the embedder. */
  nodeForEmbedder(): DwcpNode {
    return this.#currentRun.embedderRun.nodeForEmbedder();
  }

  reloadIdentity(): void {
    this.#currentRun.running.node.reloadIdentity();
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#currentRun.requestStop('stop');
    await this.ended;
  }

  async #runUntilStopped(): Promise<DwcpError | null> {
    for (;;) {
      const { running, embedderRun, stopRequested } = this.#currentRun;
      const end = await stopRequested;
      await Promise.all([embedderRun.end(), running.stop()]);
      if (end === 'stop') return null;
      if (end === 'rejoin') await prepareRejoin(this.#config.dataDir);
      else if (end instanceof RestartNeededError) this.#dependencies.logger.warn(end.message);
      else return end;
      if (this.#isStopping) return null;
      embedderRun.throwIfNotRestartable();
      this.#currentRun = await startRun(this.#config, this.#dependencies);
      if (this.#isStopping) this.#currentRun.requestStop('stop');
    }
  }
}

async function startRun(
  config: AgentConfig,
  dependencies: RestartingAgentDependencies,
): Promise<AgentRun> {
  let isEnding = false;
  let end = (_why: StopReason): void => {};
  const stopRequested = new Promise<StopReason>((resolve) => {
    end = (why) => {
      isEnding = true;
      resolve(why);
    };
  });
  let admitVms = (): void => {};
  const running = await runAgent(config, {
    ...dependencies,
    rejoin: () => void sleep(REJOIN_REPLY_GRACE_MS).then(() => end('rejoin')),
    startNode: async (options) => {
      const node = await dependencies.startNode(options);
      admitVms = blockVmArrivals(node);
      node.events$.subscribe({
        next: (event) => event.type === 'halted' && end(event.error),
        // The embedder has stopped the node itself.
        complete: () => end('stop'),
      });
      return node;
    },
  });
  const embedderRun = new EmbedderRun(running.node, dependencies.onStart, end, dependencies.logger);
  dependencies.onReady(running);
  // An `onStart` that fails at once may not have called `eachVm`, so its node admits no VM.
  setImmediate(() => isEnding || admitVms());
  return { running, embedderRun, stopRequested, requestStop: end };
}

function asDwcpError(cause: unknown): DwcpError {
  if (cause instanceof DwcpError) return cause;
  return new DwcpError('ERR_DWCP_CLOSED', `the agent cannot go on: ${cause}`, {
    hint: `Start it again. ${VMS_WITHOUT_AGENT_HINT}`,
    cause,
  });
}
