/** Registers metrics whose values are kept elsewhere, and read at each scrape. */
import { Counter, type CounterConfiguration, Gauge, type Registry } from 'prom-client';

function scraped<Series extends { reset(): void }>(
  Metric: new (
    configuration: Omit<CounterConfiguration<string>, 'collect'> & { collect(): void },
  ) => Series,
) {
  return (
    registry: Registry,
    name: string,
    help: string,
    labelNames: readonly string[],
    collect: (series: Series) => void,
  ): void => {
    const series: Series = new Metric({
      name,
      help,
      labelNames,
      registers: [registry],
      collect: () => {
        // This drops the series of VMs and peers that are gone. A counter cannot be set, so
        // `collect` adds each total to zero.
        series.reset();
        collect(series);
      },
    });
  };
}

export const gauge = scraped<Gauge>(Gauge);
export const counter = scraped<Counter>(Counter);
