/** What happens to a host's VMs when the host shuts down or reboots. */

/** How a host clears its VMs before it shuts down. */
export interface ShutdownSettings {
  /** `migrate` evacuates the host first, and shuts down only the VMs that cannot leave. */
  readonly vms: 'stop' | 'migrate';
  /** How long the evacuation may take, and then how long each guest may take before it is saved or killed. */
  readonly timeoutMs: number;
}

export const DEFAULT_SHUTDOWN: ShutdownSettings = { vms: 'stop', timeoutMs: 300_000 };

export const SHUTDOWN_STAGES = ['stoppingVms', 'rebooting', 'poweringOff'] as const;
/** What a host announces. `rebooting` and `poweringOff` follow once it has dealt with its VMs. */
export type ShutdownStage = (typeof SHUTDOWN_STAGES)[number];

/** The options of {@link Maintenance.prepareShutdown}. */
export interface ShutdownOptions {
  /** The host will stay off, so failover need not wait for its return. */
  readonly isPowerOff?: boolean;
}

/** How far a host's preparation for its shutdown has come. */
export interface ShutdownProgress {
  /** The host may go down now. */
  readonly isOver: boolean;
  /** The VMs that are still here. Once it is over, those that could not be ended. */
  readonly remaining: readonly string[];
  /** The VMs that were killed, because their guests did not shut down. */
  readonly killed: readonly string[];
}
