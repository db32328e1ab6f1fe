/** The report that each host publishes about itself to its group. */

/** The part of a record that the kernel and the installation tell. */
export interface HostFigures {
  readonly processors: number;
  /** Runnable processes, averaged over a minute. */
  readonly load: number;
  readonly memoryBytes: number;
  /** Memory that could still be promised to guests. */
  readonly roomBytes: number;
  /** Version strings, keyed by `dwcp`, `node` and `kernel`. */
  readonly versions: Readonly<Record<string, string>>;
}

export interface HostReport extends HostFigures {
  /** As in the host's configuration. */
  readonly labels: Readonly<Record<string, string>>;
  readonly guests: number;
  readonly guestBytes: number;
}

/** A host's report as it reached this host, with a signature that was checked. */
export interface HostRecord extends HostReport {
  /** Time since the host wrote the record. No two clocks are compared for it. */
  readonly ageMs: number;
  /** Three renewals of the record are missing: the host is gone or cut off. */
  readonly isStale: boolean;
}
