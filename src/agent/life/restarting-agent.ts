/** Runs an agent until it is stopped or halts, and restarts it for a recovery or a rejoin. */
import { setTimeout as sleep } from 'node:timers/promises';
import { RestartNeeded } from '../../actors/consensus/cluster-errors.ts';
import { holdAdmissions } from '../../actors/embedder/startup-gate.ts';
import type { StartAgentOptions } from '../../api/agent.ts';
import type { DwcpNode } from '../../api.ts';
import { DwcpError } from '../../util/errors.ts';
import { prepareRejoin } from '../admin/recovery.ts';
import { type AgentParts, type RunningAgent, runAgent } from '../agent.ts';
import type { AgentConfig } from '../config.ts';
import { ProgramRun } from './program-run.ts';

export interface RestartingParts extends Omit<AgentParts, 'rejoin'> {
  readonly onStart: StartAgentOptions['onStart'];
  /** Called at each start, once the ports listen. */
  readonly onReady: (agent: RunningAgent) => void;
}

type End = 'stop' | 'rejoin' | DwcpError;

/** Lets the answer to `dwcp host rejoin` leave before the agent stops. */
const ANSWER_MS = 100;

/** One node, with its servers and the embedder's code. */
interface Run {
  readonly running: RunningAgent;
  readonly program: ProgramRun;
  /** Resolves with the first reason to stop. */
  readonly ending: Promise<End>;
  readonly end: (why: End) => void;
}

export class RestartingAgent {
  /** Resolves once everything has stopped: with the reason for a halt, or with null after `stop`. */
  readonly ended: Promise<DwcpError | null>;
  readonly #config: AgentConfig;
  readonly #parts: RestartingParts;
  #run: Run;
  #isStopping = false;

  static async start(config: AgentConfig, parts: RestartingParts): Promise<RestartingAgent> {
    return new RestartingAgent(config, parts, await startRun(config, parts));
  }

  private constructor(config: AgentConfig, parts: RestartingParts, first: Run) {
    this.#config = config;
    this.#parts = parts;
    this.#run = first;
    this.ended = this.#live().catch(asDwcpError);
  }

  /** The current node, for the embedder. */
  lendNode(): DwcpNode {
    return this.#run.program.lendNode();
  }

  reloadIdentity(): void {
    this.#run.running.node.reloadIdentity();
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#run.end('stop');
    await this.ended;
  }

  async #live(): Promise<DwcpError | null> {
    for (;;) {
      const { running, program, ending } = this.#run;
      const end = await ending;
      await Promise.all([program.end(), running.stop()]);
      if (end === 'stop') return null;
      if (end === 'rejoin') await prepareRejoin(this.#config.dataDir);
      else if (end instanceof RestartNeeded) this.#parts.logger.warn(end.message);
      else return end;
      if (this.#isStopping) return null;
      program.refuseRestart();
      this.#run = await startRun(this.#config, this.#parts);
      if (this.#isStopping) this.#run.end('stop');
    }
  }
}

async function startRun(config: AgentConfig, parts: RestartingParts): Promise<Run> {
  let isEnding = false;
  let end = (_why: End): void => {};
  const ending = new Promise<End>((resolve) => {
    end = (why) => {
      isEnding = true;
      resolve(why);
    };
  });
  let admitVms = (): void => {};
  const running = await runAgent(config, {
    ...parts,
    rejoin: () => void sleep(ANSWER_MS).then(() => end('rejoin')),
    startNode: async (options) => {
      const node = await parts.startNode(options);
      admitVms = holdAdmissions(node);
      node.events$.subscribe({
        next: (event) => event.type === 'halted' && end(event.error),
        // The embedder has stopped the node itself.
        complete: () => end('stop'),
      });
      return node;
    },
  });
  const program = new ProgramRun(running.node, parts.onStart, end, parts.logger);
  parts.onReady(running);
  // An `onStart` that fails at once may not have called `eachVm`, so its node admits no VM.
  setImmediate(() => isEnding || admitVms());
  return { running, program, ending, end };
}

function asDwcpError(cause: unknown): DwcpError {
  if (cause instanceof DwcpError) return cause;
  return new DwcpError('ERR_DWCP_CLOSED', `the agent cannot go on: ${cause}`, {
    hint: 'Start it again. Its VMs keep running.',
    cause,
  });
}
