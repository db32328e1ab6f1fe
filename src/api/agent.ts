/** The options and the result of `startAgent`. */

import type { Logger } from 'pino';
import type { DwcpError } from '../util/errors.ts';
import type { ActorDefinition } from './actor-definition.ts';
import type { DwcpNode } from './node.ts';

/** The options of `startAgent`. All other settings are in the configuration file. */
export interface StartAgentOptions {
  /**
   * The path of the agent's configuration file. Default: `$DWCP_CONFIG`, or else
   * `/etc/dwcp/agent.yaml`.
   */
  readonly config?: string | undefined;
  /** The embedder's actors, from `defineActor`, that run on this host. */
  readonly actors?: readonly ActorDefinition<unknown, unknown, unknown>[];
  /**
   * Runs for the first node, and for each that replaces it after `dwcp group recover` or
   * `dwcp host rejoin`. An `eachVm` that it calls before its first `await` misses no VM. `signal`
   * is aborted when that node stops, and the agent then waits up to 5 s for the result. An
   * exception before that halts the agent.
   */
  readonly onStart?: (node: DwcpNode, context: { readonly signal: AbortSignal }) => unknown;
  /**
   * Lets the agent control the process as `dwcp agent` does: it notifies systemd, handles SIGTERM,
   * SIGINT and SIGHUP, and exits when it halts. Default false.
   */
  readonly manageProcess?: boolean;
  /** Replaces the log on standard error, and with it the configuration's `log` section. */
  readonly logger?: Logger;
  /** The handler for a failed assertion, which is a bug in dwcp. The default logs the error and exits with 70. */
  readonly onFatal?: (error: unknown) => void;
}

/** A host's whole agent, as {@link startAgent} returns it. */
export interface Agent extends AsyncDisposable {
  /** The current node. `dwcp group recover` and `dwcp host rejoin` replace it. */
  readonly node: DwcpNode;
  /**
   * Resolves with the reason once the agent has stopped by itself, for example after a disk error.
   * It never rejects, and stays pending after `stop()`.
   */
  readonly halted: Promise<DwcpError>;
  /** Stops the node and closes all ports. VMs keep running. */
  stop(): Promise<void>;
}
