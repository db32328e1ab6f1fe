/** The report that each host publishes about itself to its cluster. */
import type { ShutdownStage } from '../shutdown.ts';
import type { ReportedVmProblem } from '../vm-problems.ts';

/** The part of a host's report that comes from the kernel and the installed software. */
export interface HostFigures {
  readonly processors: number;
  /** Runnable processes, averaged over a minute. */
  readonly load: number;
  readonly memoryBytes: number;
  /** Memory that is still available for VMs. */
  readonly roomBytes: number;
  /** Absent while the file system of its data directory has enough free space. */
  readonly spaceShortage?: 'low' | 'full';
  /** Version strings, keyed by `dwcp`, `node` and `kernel`. */
  readonly versions: Readonly<Record<string, string>>;
}

/** What a host tells the others about its load and its VMs. */
export interface HostReport extends HostFigures {
  /** The labels from the host's configuration, such as its site or rack. */
  readonly labels: Readonly<Record<string, string>>;
  readonly guests: number;
  readonly guestBytes: number;
  /** The cluster's settings that the host overrides, each as text. Absent if there are none. */
  readonly settingOverrides?: Readonly<Record<string, string>>;
  /** The first 32 hosts whose fence devices it knows, or only `*` if it has a fencing command. */
  readonly fenceableHosts?: string[];
  /** What backs its lease, once a VM there has been protected. */
  readonly watchdog?: 'hardware' | 'software' | 'stand-in';
  /** Why its guard last failed, and what to do. */
  readonly guardProblem?: string;
  /** Present from the start of the host's shutdown until its agent has started again. */
  readonly shutdown?: ShutdownStage;
  /** Present from five minutes before an expired certificate or CRL disconnects the host. */
  readonly hasExpiringCredentials?: true;
  /** The VMs there that do not do what was asked, as many as fit into 4 KiB. Absent if none. */
  readonly vmProblems?: ReportedVmProblem[];
}

/** A host's report as received by this host, after its signature was verified. */
export interface HostRecord extends HostReport {
  /** Time since the host wrote the record, computed without comparing the clocks of two hosts. */
  readonly ageMs: number;
  /** The host has missed three periodic updates of its report, so it is down or unreachable. */
  readonly isStale: boolean;
}
