/** A host's lease, under which its protected VMs run. Once it has expired, another host may claim them. */

/** Replaces the host's lease. One without VMs ends it. */
export interface RenewCommand {
  readonly type: 'renew';
  readonly host: string;
  /** The agent's start, as in `begin`. With `sequence`, it keeps a late renewal from replacing a newer one. */
  readonly bootCount: number;
  readonly sequence: number;
  /** This long after the command was sent, its VMs write nothing more, unless a later one is committed. */
  readonly expiryMs: number;
  /** The runs that the host's guard knows. */
  readonly vms: readonly { readonly vm: string; readonly epoch: number }[];
}
