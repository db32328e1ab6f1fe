/** Metrics of this agent's placement plans, and of the link forecasts that plans use. */
import type { Registry } from 'prom-client';
import type { Placement } from '../../api.ts';
import { gauge } from './scraped.ts';

const ENDED_PLANS_EXPORTED_MAX = 10;

export function addPlacementSeries(
  registry: Registry,
  placement: Pick<Placement, 'forecasts' | 'plans'>,
): void {
  gauge(
    registry,
    'dwcp_link_forecast_bytes_per_second',
    'Expected link throughput over the next 30 s; low and high bound the 80 % interval.',
    ['peer', 'estimate'],
    (series) => {
      for (const { peer, forecast } of placement.forecasts()) {
        if (forecast === null) continue;
        const rates = { expected: forecast.bytesPerSec, ...forecast.within80 };
        for (const [estimate, rate] of Object.entries(rates)) series.set({ peer, estimate }, rate);
      }
    },
  );
  gauge(
    registry,
    'dwcp_plan_moves',
    'Migrations of running plans.',
    ['plan', 'state'],
    (series) => {
      for (const { id, state, moves: migrations } of placement.plans()) {
        if (state === 'proposed' || state === 'ended') continue;
        for (const migration of migrations) series.inc({ plan: id, state: migration.state });
      }
    },
  );
  gauge(
    registry,
    'dwcp_plan_left_vms',
    'VMs that a recently finished plan could not migrate.',
    ['plan', 'goal'],
    (series) => {
      const ended = placement.plans().filter(({ state }) => state === 'ended');
      for (const { id, goal, moves: migrations, stays } of ended.slice(-ENDED_PLANS_EXPORTED_MAX)) {
        const unmovedVms = [...migrations.filter(({ state }) => state === 'failed'), ...stays];
        series.set({ plan: id, goal: goal.type }, new Set(unmovedVms.map(({ vm }) => vm)).size);
      }
    },
  );
}
