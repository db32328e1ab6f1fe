// Writes monitoring/dashboards/*.json for Grafana from one table of panels: a series has its title, unit and words once.
//   node scripts/dashboards.mjs            writes the files
//   node scripts/dashboards.mjs --check    exit status 1 when they are not what the table says
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const folder = join(dirname(dirname(fileURLToPath(import.meta.url))), 'monitoring/dashboards');
const HERE = 'job="$job",instance=~"$instance"';
const PANEL = { width: 12, height: 8, columns: 2 };

/** Series of this job and these agents; a rate per second of what only grows. */
const now = (name) => `${name}{${HERE}}`;
const rate = (name) => `rate(${name}{${HERE}}[$__rate_interval])`;

/** By dashboard: what is asked first stands first. Units are Grafana's. */
const BOARDS = {
  group: {
    title: 'dwcp: cluster',
    panels: [
      [
        'Hosts that know a leader',
        'short',
        'At zero, no VM can start or migrate.',
        `sum(${now('dwcp_group_has_leader')})`,
        'hosts',
      ],
      [
        'Leader',
        'short',
        'One host leads at a time.',
        `${now('dwcp_group_is_leader')} == 1`,
        '{{instance}}',
      ],
      [
        'Elections',
        'short',
        'New terms. A healthy cluster has none.',
        `changes(${now('dwcp_group_term')}[$__range])`,
        '{{instance}}',
      ],
      [
        'Entries not yet applied',
        'short',
        'A lagging host learns of changes late.',
        `${now('dwcp_group_commit_index')} - ${now('dwcp_group_applied_index')}`,
        '{{instance}}',
      ],
      [
        'Hosts by health',
        'short',
        'The highest count that any host reports.',
        `max by (health) (${now('dwcp_hosts')})`,
        '{{health}}',
      ],
      [
        'Host records',
        'short',
        'Resource reports of hosts, which plans and lists use.',
        `max by (state) (${now('dwcp_host_records')})`,
        '{{state}}',
      ],
      [
        'Staleness of records',
        's',
        'A record is renewed every N seconds in a cluster of N hosts, and at most every 10 s.',
        `max(${now('dwcp_host_record_staleness_seconds')})`,
        'oldest',
      ],
      [
        'VMs by owner',
        'short',
        'According to the replicated log.',
        `max by (owner) (${now('dwcp_vms_owned')})`,
        '{{owner}}',
      ],
      [
        'Coded errors',
        'short',
        'What agents reported; docs/reference/errors.md explains the codes.',
        `increase(${now('dwcp_faults_total')}[$__rate_interval])`,
        '{{instance}} {{code}}',
      ],
      [
        'Hosts with a flag on',
        'short',
        'See docs/how-to/rollout.md.',
        `sum by (flag, rollout) (${now('dwcp_flag_on')})`,
        '{{flag}}, rollout {{rollout}}',
      ],
      [
        'Anomalies',
        'short',
        'Far from what is usual for the peer.',
        `increase(${now('dwcp_anomalies_total')}[$__rate_interval])`,
        '{{instance}} to {{peer}}: {{signal}} {{direction}}',
      ],
    ],
  },
  trust: {
    title: 'dwcp: trust',
    panels: [
      [
        'Additional Byzantine voters tolerated',
        'short',
        'Below zero no guarantee holds. Raft tolerates none.',
        `min(${now('dwcp_group_tolerated_liars')} - ${now('dwcp_group_convicted_voters')})`,
        'voters',
      ],
      [
        'Stuck',
        'short',
        'Every voter has been PBFT primary, and none made progress.',
        now('dwcp_group_stuck'),
        '{{instance}}',
      ],
      [
        'Convicted hosts',
        'short',
        '"dwcp evidence list" shows the proofs.',
        `max by (host) (${now('dwcp_host_convicted')})`,
        '{{host}}',
      ],
      [
        'Suspicion',
        'short',
        'The highest score at any host. A score proves nothing.',
        `max by (host) (${now('dwcp_host_suspicion')})`,
        '{{host}}',
      ],
      [
        'Quarantine',
        'short',
        'Agents that refuse to migrate VMs to the host.',
        `sum by (host) (${now('dwcp_host_quarantined')})`,
        '{{host}}',
      ],
    ],
  },
  plans: {
    title: 'dwcp: plans and forecasts',
    panels: [
      [
        'Migrations of running plans',
        'short',
        'By state.',
        now('dwcp_plan_moves'),
        '{{plan}} {{state}}',
      ],
      [
        'VMs that plans left behind',
        'short',
        'The migration failed, or no host may take the VM.',
        now('dwcp_plan_left_vms'),
        '{{goal}} {{plan}}',
      ],
      [
        'Forecasts of links',
        'Bps',
        'With the 80 % interval. Only a link that has been saturated has a forecast.',
        now('dwcp_link_forecast_bytes_per_second'),
        '{{instance}} to {{peer}}: {{estimate}}',
      ],
    ],
  },
  moves: {
    title: 'dwcp: migrations',
    panels: [
      [
        'Migrations in progress',
        'short',
        'Each is counted at its source.',
        `sum(${now('dwcp_migrations_running').replace('}', ',side="source"}')})`,
        'migrations',
      ],
      [
        'Finished migrations',
        'short',
        'By outcome.',
        `sum by (outcome) (increase(${now('dwcp_migrations_finished_total').replace('}', ',side="source"}')}[$__rate_interval]))`,
        '{{outcome}}',
      ],
      [
        'Left to send',
        'bytes',
        'Grows again when the guest writes memory.',
        now('dwcp_migration_remaining_bytes'),
        '{{guest}}',
      ],
      [
        'Round',
        'short',
        'Each sends what was written during the one before.',
        now('dwcp_migration_round'),
        '{{guest}}',
      ],
      [
        'Dirty rate',
        'Bps',
        'A migration does not converge while this exceeds its throughput.',
        now('dwcp_migration_dirty_bytes_per_second'),
        '{{guest}}',
      ],
      [
        'Throughput',
        'Bps',
        'As the receiver acknowledged it.',
        now('dwcp_migration_goodput_bytes_per_second'),
        '{{guest}}',
      ],
      [
        'Downtime, 95th percentile',
        's',
        'As the source saw it.',
        `histogram_quantile(0.95, sum by (le) (${rate('dwcp_migration_stopped_seconds_bucket')}))`,
        'downtime',
      ],
    ],
  },
  links: {
    title: 'dwcp: links',
    panels: [
      [
        'Links that are down',
        'short',
        'Run "dwcp status" at the host: it says why.',
        `${now('dwcp_link_connected')} == 0`,
        '{{instance}} to {{peer}}',
      ],
      [
        'Problems',
        'short',
        'By code.',
        now('dwcp_link_problem'),
        '{{instance}} to {{peer}}: {{code}}',
      ],
      [
        'Sent',
        'Bps',
        'On the wire.',
        rate('dwcp_link_sent_bytes_total'),
        '{{instance}} to {{peer}}',
      ],
      [
        'Received',
        'Bps',
        'Off the wire.',
        rate('dwcp_link_received_bytes_total'),
        '{{instance}} from {{peer}}',
      ],
      [
        'Streams',
        'short',
        'Streams are added while throughput improves.',
        now('dwcp_link_streams'),
        '{{instance}} to {{peer}}',
      ],
      [
        'Mode',
        'short',
        'The tuning mode: datacenter, hybrid or internet.',
        now('dwcp_link_mode'),
        '{{instance}} to {{peer}}: {{mode}}',
      ],
      [
        'Sent again',
        'short',
        'Chunks resent after a stream failed.',
        rate('dwcp_link_reinjected_chunks_total'),
        '{{instance}} to {{peer}}',
      ],
      [
        'Damaged, forged or replayed',
        'short',
        'Faulty hardware, or tampering on the network.',
        `${rate('dwcp_link_corrupt_chunks_total')} + ${rate('dwcp_link_forged_frames_total')} + ${rate('dwcp_link_replayed_frames_total')}`,
        '{{instance}} to {{peer}}',
      ],
    ],
  },
  guests: {
    title: 'dwcp: VMs',
    panels: [
      [
        'VMs by state',
        'short',
        'outcomeUnknown needs attention.',
        `sum by (state) (${now('dwcp_guests')})`,
        '{{state}}',
      ],
      [
        'Memory',
        'bytes',
        'Total of the VMs on each host.',
        `sum by (instance) (${now('dwcp_guest_memory_bytes')})`,
        '{{instance}}',
      ],
      [
        'Longest pause',
        's',
        'As observed inside a built-in test VM.',
        now('dwcp_guest_longest_gap_seconds'),
        '{{guest}}',
      ],
      [
        'Epoch',
        'short',
        'Rises with each new owner of a VM.',
        now('dwcp_guest_epoch'),
        '{{guest}}',
      ],
    ],
  },
  cache: {
    title: 'dwcp: content cache',
    panels: [
      [
        'Size on disk',
        'bytes',
        'Against its limit.',
        now('dwcp_content_cache_bytes'),
        '{{instance}}',
      ],
      ['Limit', 'bytes', 'cache.maxBytes.', now('dwcp_content_cache_max_bytes'), '{{instance}}'],
      [
        'Memory that was not sent',
        'Bps',
        'Bytes that cache hits saved.',
        rate('dwcp_content_cache_saved_bytes_total'),
        '{{instance}}',
      ],
      [
        'Hit rate',
        'percentunit',
        'Share of lookups that found the page.',
        `${rate('dwcp_content_cache_hits_total')} / (${rate('dwcp_content_cache_hits_total')} + ${rate('dwcp_content_cache_misses_total')})`,
        '{{instance}}',
      ],
      [
        'Corrupt pages and failed writes',
        'short',
        'Signs of a failing disk.',
        `${rate('dwcp_content_cache_corrupt_pages_total')} + ${rate('dwcp_content_cache_write_errors_total')}`,
        '{{instance}}',
      ],
    ],
  },
};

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
    console.error(`${path} is not what the table says: run node scripts/dashboards.mjs`);
    process.exitCode = 1;
  }
}
