/** The settings that the replicated log holds for the whole cluster. */

/** Failover times, shutdown behaviour and migration defaults. It is `node.settings`. */
export interface Settings {
  /** Every setting, according to the log entries that this host has applied. */
  list(): readonly Setting[];
  /**
   * Changes a setting on every host that does not override it; null restores the default. A time
   * or a rate may be text with a unit, such as `2min` or `100MiB/s`. Rejects
   * with `ERR_DWCP_USAGE` for a bad key or value, and with `ERR_DWCP_UNSUPPORTED` before data
   * format 6. Under `pbft` it rejects with `ERR_DWCP_CONSENT` until enough voters have set the same value.
   */
  set(key: string, value: SettingValue | null): Promise<void>;
}

export type SettingValue = string | number | boolean;

/** One setting, as this host sees it. */
export interface Setting {
  /** As in the agent's configuration file, such as `fencing.afterMs`. */
  readonly key: string;
  /** The value in effect on this host. */
  readonly value: SettingValue;
  /** `host` means this host's configuration file, or its option of `startNode`. */
  readonly source: 'default' | 'cluster' | 'host';
  /** The value on hosts that do not override it. */
  readonly clusterValue: SettingValue;
  /** The value of each host that overrides it, by name. */
  readonly overrides: Readonly<Record<string, SettingValue>>;
}
