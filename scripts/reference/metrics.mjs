// The reference of metrics and alerts, made from the agent's registry and monitoring/alerts.yml.
import { readFileSync } from 'node:fs';
import { NEVER } from 'rxjs';
import { parse } from 'yaml';
import { collectAgentMetrics } from '../../dist/src/agent/metrics.js';

const INTRODUCTION = `Each agent serves its own view at \`/metrics\` on \`metrics.listen\`, along with the usual Node.js process metrics.
In names and labels, \`guest\` means VM and \`group\` means cluster. The cache series exist only when a cache is configured.`;

/** Just enough of a node to register every series. Nothing is scraped. */
const IDLE_NODE = { events$: NEVER, peers: () => [], contentCache: () => ({}) };

/** Returns the paragraphs of the page. */
export function metricsPage() {
  return [
    '# Metrics and alerts',
    INTRODUCTION,
    seriesList(),
    '## Alerts',
    '`monitoring/alerts.yml` has the thresholds, and what to do about each alert.',
    alertList(),
  ];
}

function seriesList() {
  const { registry } = collectAgentMetrics(IDLE_NODE);
  return registry
    .getMetricsAsArray()
    .filter(({ name }) => name.startsWith('dwcp_'))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, labelNames, type, help }) => {
      const labels = labelNames.length === 0 ? '' : `{${labelNames.join(',')}}`;
      return `- \`${name}${labels}\`${type === 'histogram' ? ' (histogram)' : ''}: ${help}`;
    })
    .join('\n');
}

function alertList() {
  const text = readFileSync(new URL('../../monitoring/alerts.yml', import.meta.url), 'utf8');
  return parse(text)
    .groups.flatMap(({ rules }) => rules)
    .map(({ alert, labels, annotations }) => {
      const summary = annotations.summary
        .replaceAll('{{ $value }}', 'N')
        .replace(/\{\{ \$labels\.(\w+) \}\}/g, (_, label) => label.toUpperCase());
      return `- \`${alert}\` (${labels.severity}): ${summary}`;
    })
    .join('\n');
}
