/** The embedder's code that follows VMs from host to host. */

/** The handlers of {@link DwcpNode.eachVm}. Both are optional. */
export interface EachVmOptions {
  /**
   * Runs before a VM may run on this host; for a migration, before the copy begins. If it throws
   * or rejects, this host refuses the VM with that message. A dry run does not call it.
   */
  readonly prepare?: ((context: PrepareContext) => unknown) | undefined;
  /** Runs once for each stay of a VM on this host, also for the VMs that are here already. */
  readonly run?: ((context: RunContext) => unknown) | undefined;
  /** How long `prepare` may take before the VM is refused. Default 20 seconds, at most 30 minutes. */
  readonly prepareTimeoutMs?: number | undefined;
  /** Ends the registration. */
  readonly signal?: AbortSignal | undefined;
}

/** What `prepare` gets. */
export interface PrepareContext {
  readonly vm: string;
  /** The source of a migration. Null for a start, a restart, a failover and a claim. */
  readonly from: string | null;
  /**
   * Aborted when the work should be undone: the VM was refused, does not come after all, or has
   * left again. Once every `prepare` has accepted the VM, stopping the node does not abort it.
   */
  readonly signal: AbortSignal;
}

/** What `run` gets. */
export interface RunContext {
  readonly vm: string;
  /** The VM's ownership epoch, which rises with each new owner. */
  readonly epoch: number;
  /**
   * Aborted when the VM leaves or ends. Also aborted when the node stops or the registration ends:
   * `reason.code` is then `ERR_DWCP_CLOSED`, and the VM keeps running here.
   */
  readonly signal: AbortSignal;
}
