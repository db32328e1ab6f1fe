/**
 * The usual metrics of a Node.js process. The library samples the event loop's lag every 10 ms,
 * which would be most of an idle agent's work, so those series are replaced.
 */
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { collectDefaultMetrics, type Registry } from 'prom-client';
import { gauge } from './gauge.ts';

const SAMPLE_MS = 100;
const NEVER_MS = 2 ** 31 - 1;

/** Returns a function that ends the sampling. */
export function addProcessSeries(registry: Registry): () => void {
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: NEVER_MS });
  const intervals = monitorEventLoopDelay({ resolution: SAMPLE_MS });
  intervals.enable();
  // A sample is the time since the one before, of which only the excess is lag.
  const lagSec = (intervalNs: number): number =>
    intervals.count === 0 ? 0 : Math.max(0, intervalNs / 1e9 - SAMPLE_MS / 1e3);
  const figures = Object.entries({
    min: () => lagSec(intervals.min),
    max: () => lagSec(intervals.max),
    mean: () => lagSec(intervals.mean),
    stddev: () => intervals.stddev / 1e9 || 0,
    p50: () => lagSec(intervals.percentile(50)),
    p90: () => lagSec(intervals.percentile(90)),
    p99: () => lagSec(intervals.percentile(99)),
  });
  for (const [at, [figure, read]] of figures.entries()) {
    const name = `nodejs_eventloop_lag_${figure}_seconds`;
    registry.removeSingleMetric(name);
    gauge(
      registry,
      name,
      `The event loop's lag since the last scrape: ${figure}.`,
      [],
      (series) => {
        series.set(read());
        // A scrape collects the series in the order in which they were registered.
        if (at === figures.length - 1) intervals.reset();
      },
    );
  }
  return () => void intervals.disable();
}
