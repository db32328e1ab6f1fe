/** The options of scenario `migration`, and its operators' requests. */
import type { AgentOptions } from './agent-options.ts';

export interface MigrationInput {
  readonly op: 'migrate' | 'cancel' | 'look' | 'limit' | 'stop' | 'mode';
  readonly slot: number;
  readonly to: number;
  readonly verify: 'after' | 'strict' | 'off';
  readonly maxDowntimeMs: number;
}

export interface MigrationOptions extends Partial<AgentOptions> {
  readonly name?: string;
  /** The QEMU guest has a local disk, which moves along. Default false; `drawn` is every second world. */
  readonly hasDisk?: boolean | 'drawn';
  /** The QEMU guest takes the direct path. Default false; `drawn` is every second world. */
  readonly hasSharedRam?: boolean | 'drawn';
  /**
   * In a third of the worlds, individual record writes fail until the faults are healed. Default
   * false.
   */
  readonly hasBadRecords?: boolean;
  /**
   * No link is encrypted. It applies only to worlds with neither a local disk nor shared RAM.
   * Default false; `drawn` is every second of those.
   */
  readonly hasTrustedNetwork?: boolean | 'drawn';
  /** QEMU and its monitor misbehave until the healing. Default false. */
  readonly hasQemuFaults?: boolean;
  /** Some migrations of a QEMU without a local disk are throttled and end by post-copy. Default false. */
  readonly hasPostcopy?: boolean;
  /** Some migrations on the direct path need a throttle. Default false; `drawn` is every second world. */
  readonly hasThrottle?: boolean | 'drawn';
  /** Pages are damaged just before they are compared, until the healing. Default false. */
  readonly hasDamagedRam?: boolean;
  /** Some migrations are held. Default false; `drawn` is every second world. */
  readonly hasHolds?: boolean | 'drawn';
}
