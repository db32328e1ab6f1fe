import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Encodable } from '../../src/actors/admin-wire/messages.ts';
import { adminMethods, type MethodName, type Response } from '../../src/agent/admin/methods.ts';
import {
  forecastFromWire,
  forecastToWire,
  planFromWire,
  verdictFromWire,
} from '../../src/agent/admin/plan-wire.ts';
import { FORECASTS, PLAN, VERDICT } from './samples.ts';

function received<M extends MethodName>(name: M, response: Encodable<Response<M>>): Response<M> {
  const { responseSerialize, responseDeserialize } = adminMethods[name];
  return responseDeserialize(responseSerialize(response));
}

test('plans, placement verdicts and forecasts round-trip through the admin wire encoding', () => {
  assert.deepEqual(planFromWire(received('runPlan', PLAN)), PLAN);
  const { verdicts } = received('explainVm', { verdicts: [VERDICT] });
  assert.deepEqual(verdicts.map(verdictFromWire), [VERDICT]);
  const { forecasts } = received('listForecasts', { forecasts: FORECASTS.map(forecastToWire) });
  assert.deepEqual(forecasts.map(forecastFromWire), FORECASTS);
});

test('a decoded message has every field in the order of the proto, with defaults for absent ones', () => {
  const { moves: migrations } = received('runPlan', {
    moves: [{ vm: 'vm1', hold: { downtimeMs: 0 } }],
  });
  assert.equal(
    JSON.stringify(migrations),
    '[{"vm":"vm1","from":"","to":"","memoryBytes":0,"state":"","problem":null,"estimate":null,"warnings":[],"retries":0,' +
      '"hold":{"isHolding":false,"downtimeMs":0,"cutoverAt":null,"isCuttingOver":false,"problem":null}}]',
  );
});
