/**
 * Earlier releases exported these counters as gauges. Each gauge is kept for compatibility, next to
 * a real counter whose name ends in `_total`.
 */
import { Counter, type Gauge, type Registry } from 'prom-client';

const LEGACY_GAUGE_NAMES = [
  'dwcp_link_sent_bytes',
  'dwcp_link_received_bytes',
  'dwcp_link_reinjected_chunks',
  'dwcp_link_corrupt_chunks',
  'dwcp_link_forged_frames',
  'dwcp_link_replayed_frames',
  'dwcp_link_rdma_fallbacks',
  'dwcp_link_rdma_bytes',
  'dwcp_link_rdma_direct_bytes',
  'dwcp_link_rdma_paths_held',
  'dwcp_link_rdma_work_requests',
  'dwcp_link_rdma_doorbells',
  'dwcp_link_rdma_completions',
  'dwcp_content_cache_hits',
  'dwcp_content_cache_misses',
  'dwcp_content_cache_saved_bytes',
  'dwcp_content_cache_corrupt_pages',
  'dwcp_content_cache_evicted_pages',
  'dwcp_content_cache_write_errors',
];

export function mirrorGaugesAsCounters(registry: Registry): void {
  for (const { name, help } of registry.getMetricsAsArray()) {
    if (!LEGACY_GAUGE_NAMES.includes(name)) continue;
    const gauge = registry.getSingleMetric(name) as Gauge;
    const total: Counter = new Counter({
      name: `${name}_total`,
      help,
      labelNames: name.startsWith('dwcp_link_') ? ['peer'] : [],
      registers: [registry],
      collect: async () => {
        const { values } = await gauge.get();
        total.reset();
        for (const { labels, value } of values) total.inc(labels, value);
      },
    });
  }
}
