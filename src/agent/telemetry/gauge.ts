/** A gauge that is filled anew at each scrape. */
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
      // Guests and peers that are gone must not linger as stale series.
      series.reset();
      collect(series);
    },
  });
}
