/** A time on both of a host's clocks. Waits are measured with `nowUs`, because the time of day can jump. */
export interface Moment {
  readonly nowUs: number;
  /** Unix time. */
  readonly atMs: number;
}
