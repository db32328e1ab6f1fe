/** The commands that suspend failover, from data format 7 on. */

/** An operator suspends failover for the whole cluster, or resumes it. */
export interface SuspendCommand {
  readonly type: 'suspend';
  readonly host: string;
  readonly isSuspended: boolean;
}

/** A voter says that it is about to stop, or corrects a report that it is away. */
export interface PresenceCommand {
  readonly type: 'presence';
  readonly host: string;
  /** The agent's start, as in `begin`, so that a late command does not speak for the next agent. */
  readonly bootCount: number;
  readonly isLeaving: boolean;
  /** The voters that a leaving host cannot reach. One that has crashed cannot say so itself. */
  readonly unreachable: readonly string[];
}
