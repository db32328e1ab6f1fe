/**
 * The usual metrics of a Node.js process. The library samples the event loop's lag every 10 ms,
 * which would be most of an idle agent's work, so those series are replaced.
 */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { collectDefaultMetrics, type Registry } from 'prom-client';
import { gauge } from './scraped.ts';

const LAG_SAMPLE_INTERVAL_MS = 100;
const TIMER_DELAY_MS_MAX = 2 ** 31 - 1;

/** Sampling begins with the first scrape. Returns a function that ends it. */
export function addProcessSeries(registry: Registry): () => void {
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: TIMER_DELAY_MS_MAX });
  const delayHistogram = monitorEventLoopDelay({ resolution: LAG_SAMPLE_INTERVAL_MS });
  let hasEnded = false;
  // A sample is the time since the one before, of which only the excess is lag.
  const lagSec = (intervalNs: number): number =>
    delayHistogram.count === 0 ? 0 : Math.max(0, intervalNs / 1e9 - LAG_SAMPLE_INTERVAL_MS / 1e3);
  const statistics = Object.entries({
    min: () => lagSec(delayHistogram.min),
    max: () => lagSec(delayHistogram.max),
    mean: () => lagSec(delayHistogram.mean),
    stddev: () => delayHistogram.stddev / 1e9 || 0,
    p50: () => lagSec(delayHistogram.percentile(50)),
    p90: () => lagSec(delayHistogram.percentile(90)),
    p99: () => lagSec(delayHistogram.percentile(99)),
  });
  for (const [at, [statistic, read]] of statistics.entries()) {
    const name = `nodejs_eventloop_lag_${statistic}_seconds`;
    registry.removeSingleMetric(name);
    gauge(
      registry,
      name,
      `The event loop's lag since the last scrape: ${statistic}.`,
      [],
      (series) => {
        series.set(read());
        // A scrape collects the series in the order in which they were registered.
        if (at < statistics.length - 1 || hasEnded) return;
        delayHistogram.reset();
        delayHistogram.enable();
      },
    );
  }
  return () => {
    hasEnded = true;
    delayHistogram.disable();
  };
}
