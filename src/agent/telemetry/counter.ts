/** Registers a counter whose totals are kept elsewhere, and read at each scrape. */
import { Counter, type Registry } from 'prom-client';

export function counter<L extends string>(
  registry: Registry,
  name: string,
  help: string,
  labelNames: readonly L[],
  collect: (series: Counter<L>) => void,
): void {
  const series: Counter<L> = new Counter<L>({
    name,
    help,
    labelNames,
    registers: [registry],
    collect: () => {
      // A counter cannot be set, so `collect` adds each total to zero.
      series.reset();
      collect(series);
    },
  });
}
