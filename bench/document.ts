/** The output of `dwcp bench NAME --json`. The shape is stable, because scripts depend on it. */
export interface BenchDocument {
  readonly name: string;
  readonly commit: string;
  readonly machine: MachineFacts;
  readonly results: readonly BenchResult[];
}

export interface MachineFacts {
  readonly cpu: string;
  readonly cores: number;
  readonly kernel: string;
  /** The first CPU's cache sizes, such as `L2 1024K, L3 32768K`. Absent in older documents. */
  readonly caches?: string | undefined;
  /** The version of Node, such as `v24.16.0`. Absent in older documents. */
  readonly node?: string | undefined;
}

export interface BenchResult {
  /** The name of the measured case, readable alone: `tcp streams=8 chunk=1MiB`. */
  readonly case: string;
  readonly unit: string;
  readonly higherIsBetter: boolean;
  readonly ours: Summary;
  readonly peers: readonly PeerResult[];
  readonly targets: readonly Target[];
  /**
   * The best value that is physically possible, or null if none is known. A result that beats it is
   * a measurement error.
   */
  readonly floor: Floor | null;
  /** Further figures of the same runs, such as their downtime. */
  readonly details?: readonly BenchResult[];
}

export interface Summary {
  readonly samples: readonly number[];
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

export interface PeerResult {
  /** Includes the version and flags, so that a reader can reproduce the run. */
  readonly name: string;
  readonly samples: readonly number[];
  readonly median: number;
  /**
   * Each dwcp run divided by the adjacent run of the peer. Above 1 means that dwcp's number is
   * larger.
   */
  readonly ratio: { readonly samples: readonly number[]; readonly median: number };
}

export interface Target {
  readonly what: string;
  readonly target: number;
  readonly measured: number;
  readonly met: boolean;
}

export interface Floor {
  readonly name: string;
  readonly value: number;
}

export interface Bench {
  readonly name: string;
  readonly describe: string;
  /** Present if the benchmark accepts `--set` options. */
  readonly takesSettings?: true;
  run(options: BenchRunOptions): Promise<BenchDocument>;
}

export interface BenchRunOptions {
  /**
   * Use sizes small enough for the test suite. This shows that the benchmark runs, and says nothing
   * about speed.
   */
  readonly quick: boolean;
  readonly onProgress: (line: string) => void;
  /** The settings from `dwcp bench NAME --set KEY=VALUE`. A bench refuses unknown keys. */
  readonly settings?: ReadonlyMap<string, string>;
}
