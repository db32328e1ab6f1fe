// Writes monitoring/dashboards/*.json for Grafana from the panels in dashboard-panels.mjs.
//   node scripts/dashboards.mjs            writes the files
//   node scripts/dashboards.mjs --check    exits 1 when a file is out of date
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { BOARDS } from './dashboard-panels.mjs';

const folder = join(dirname(dirname(fileURLToPath(import.meta.url))), 'monitoring/dashboards');
const PANEL = { width: 12, height: 8, columns: 2 };

const source = { type: 'prometheus', uid: '$datasource' };

function panelOf([title, unit, description, expr, legendFormat], index) {
  const { width: w, height: h, columns } = PANEL;
  const gridPos = { x: (index % columns) * w, y: Math.floor(index / columns) * h, w, h };
  return {
    id: index + 1,
    type: 'timeseries',
    title,
    description,
    datasource: source,
    gridPos,
    fieldConfig: { defaults: { unit }, overrides: [] },
    targets: [{ refId: 'A', datasource: source, expr, legendFormat }],
  };
}

function boardOf(name, { title, panels }) {
  const variable = (label, query) => ({
    name: label,
    label,
    type: 'query',
    datasource: source,
    query,
    refresh: 2,
    ...(label === 'instance' ? { multi: true, includeAll: true, allValue: '.+' } : {}),
  });
  return {
    uid: `dwcp-${name}`,
    title,
    tags: ['dwcp'],
    schemaVersion: 39,
    version: 1,
    refresh: '10s',
    time: { from: 'now-1h', to: 'now' },
    templating: {
      list: [
        { name: 'datasource', label: 'Data source', type: 'datasource', query: 'prometheus' },
        variable('job', 'label_values(dwcp_group_term, job)'),
        variable('instance', 'label_values(dwcp_group_term{job="$job"}, instance)'),
      ],
    },
    panels: panels.map(panelOf),
  };
}

const isCheck = process.argv.includes('--check');
mkdirSync(folder, { recursive: true });
for (const [name, board] of Object.entries(BOARDS)) {
  const path = join(folder, `${name}.json`);
  const text = `${JSON.stringify(boardOf(name, board), null, 2)}\n`;
  if (!isCheck) writeFileSync(path, text);
  else if (readFileSync(path, 'utf8') !== text) {
    console.error(`${path} is out of date: run node scripts/dashboards.mjs`);
    process.exitCode = 1;
  }
}
