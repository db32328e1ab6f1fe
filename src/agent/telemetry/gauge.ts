/** Registers a gauge whose values are recomputed at each scrape. */
import { Gauge, type Registry } from 'prom-client';

export function gauge<L extends string>(
  registry: Registry,
  name: string,
  help: string,
  labelNames: readonly L[],
  collect: (series: Gauge<L>) => void,
): void {
  const series: Gauge<L> = new Gauge<L>({
    name,
    help,
    labelNames,
    registers: [registry],
    collect: () => {
      // Drop the series of VMs and peers that no longer exist.
      series.reset();
      collect(series);
    },
  });
}
