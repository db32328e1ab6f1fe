/**
 * Finds out what really runs on this machine by asking the kernel and the guests, never an agent:
 * which guest processes exist, which data directory each belongs to, and whether its workload makes
 * progress.
 */
export interface Census {
  take(): Promise<readonly SeenGuest[]>;
  /**
   * The workload's own report. Null if the guest cannot answer, for example because it is frozen.
   */
  account(guest: SeenGuest): Promise<GuestAccount | null>;
  resetGap(guest: SeenGuest): Promise<void>;
  /**
   * Describes two copies that both make progress, which must never happen. Null if there are none.
   */
  splitBrain(): Promise<string | null>;
  close(): void;
}

export interface SeenGuest {
  readonly node: string;
  readonly pid: number;
  readonly socketPath: string;
  readonly state: 'running' | 'paused' | 'frozen';
}

export interface GuestAccount {
  readonly operations: number;
  readonly longestGapMs: number;
  readonly invariantHeld: boolean;
}
