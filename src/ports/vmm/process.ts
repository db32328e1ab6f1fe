/**
 * The interface to one QEMU process, for the QEMU driver's state machines. Production implements it
 * with a QMP socket and signals, and the simulator with a model of QEMU.
 */

import { z } from 'zod';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';
import type { GuestReference } from '../hypervisor.ts';
import type { HandoverStorageControl } from '../storage-handover.ts';

export type QmpArguments = Readonly<Record<string, unknown>>;

const SETTING_COUNT_MAX = 256;
const isWithinSettingsMax = (values: object): boolean =>
  Object.keys(values).length <= SETTING_COUNT_MAX;

export type QmpParameterValue = Parsed<typeof parameterValueSchema>;
const parameterValueSchema = z.union([z.string().max(4096), z.number(), z.boolean()]);

export type MigrationSettings = Parsed<typeof settingsSchema>;
export const settingsSchema = z.object({
  capabilities: z.record(z.string(), z.boolean()).refine(isWithinSettingsMax),
  /** Only numbers, switches and texts. QEMU cannot unset a parameter that is a list. */
  parameters: z.record(z.string(), parameterValueSchema).refine(isWithinSettingsMax),
});

export interface QmpEvent {
  readonly name: string;
  readonly data: Readonly<Record<string, unknown>>;
}

/**
 * Who controls whether the VM runs. dwcp resumes only a VM that a migration paused. The values are stored, and a
 * restarted agent reads them.
 */
export type PauseCause =
  /** No migration controls the VM. If it is paused, its operator or its guest paused it. */
  | 'own'
  /** The VM was running during its migration, and QEMU may pause it at the end. */
  | 'moving'
  /** dwcp paused the VM, or the VM is arriving and has not run yet. */
  | 'stopped';

export const THROTTLE_LEASE_MS = 5_000;

export interface Throttle {
  /** The vCPUs' thread ids. They must not change until the throttle is lifted. */
  readonly threads: readonly number[];
  /** The share of their time to take away, 1 to 99. */
  readonly percent: number;
}

/** Turns `x-ignore-shared` off if the agent dies, because a save or a snapshot would lack the RAM. */
export interface IgnoreSharedGuard {
  /** The capability is off again, or QEMU is gone. */
  dismiss(): void;
  /** The agent leaves the migration unfinished. */
  trigger(): void;
}

export interface QemuProcess {
  readonly reference: GuestReference;
  readonly storage: HandoverStorageControl;
  /**
   * Sends a QMP command, and connects first if needed. Commands run in the order of the calls. `ERR_DWCP_QMP` means that
   * QEMU refused the command. After any other error the command may still run.
   */
  execute(command: string, args: QmpArguments, done: Completion<unknown>): void;
  /**
   * Subscribes to QMP events, and returns a function that unsubscribes. Events that occur while QMP
   * is disconnected are lost.
   */
  onEvent(listener: (event: QmpEvent) => void): () => void;
  /** The listener is called once, when the process is known to be gone. Returns the function that unsubscribes. */
  onExit(listener: (error: DwcpError) => void): () => void;
  /**
   * Null while the process is alive. If this call finds that it has exited, it also calls the exit
   * listeners.
   */
  exitError(): DwcpError | null;
  /** QEMU has closed the connection, and every event that it sent has been delivered. */
  readonly hasDeliveredAllEvents?: boolean;
  isFrozen(): boolean;
  /**
   * Stops the QEMU process with a signal, and completes when every thread is stopped. It answers no
   * command until `thaw`.
   */
  freeze(done: Completion<void>): void;
  thaw(): void;
  /**
   * Slows the vCPUs without QEMU's help. That ends with `liftThrottle`, with this agent, or
   * `THROTTLE_LEASE_MS` after the last call.
   */
  throttle(throttle: Throttle, done: Completion<void>): void;
  liftThrottle(): void;
  /** Gives none in simulations, where nobody saves a VM. */
  guardIgnoreShared?(): IgnoreSharedGuard | undefined;
  /** Completes when the process has exited and its run directory is gone. Idempotent. */
  kill(done: Completion<void>): void;
  /**
   * Closes the connection permanently, so that another manager can connect. Commands then fail with
   * `ERR_DWCP_CLOSED`.
   */
  detach(): void;
  /** The end of QEMU's log, for error messages. Empty when QEMU has printed nothing. */
  logTail(): string;
  /** Returns who paused the VM, as recorded by `recordPauseCause`, or `stopped` without a record. */
  pauseCause(): PauseCause;
  /** Records on disk who controls whether the VM runs. Throws if that cannot be written. */
  recordPauseCause(cause: PauseCause): void;
}
