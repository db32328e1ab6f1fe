import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import {
  forecastFromWire,
  forecastToWire,
  planFromWire,
  planToWire,
  verdictFromWire,
  verdictToWire,
} from '../../src/agent/admin/plan-wire.ts';
import { FORECASTS, PLAN, VERDICT } from './samples.ts';

test('plans, verdicts and forecasts arrive at the command line as the agent has them', () => {
  const plan = dwcp.AdminPlan.encode(planToWire(PLAN)).finish();
  assert.deepEqual(planFromWire(dwcp.AdminPlan.decode(plan)), PLAN);
  const verdict = dwcp.AdminVerdict.encode(verdictToWire(VERDICT)).finish();
  assert.deepEqual(verdictFromWire(dwcp.AdminVerdict.decode(verdict)), VERDICT);
  for (const forecast of FORECASTS) {
    const bytes = dwcp.AdminForecast.encode(forecastToWire(forecast)).finish();
    assert.deepEqual(forecastFromWire(dwcp.AdminForecast.decode(bytes)), forecast);
  }
});
