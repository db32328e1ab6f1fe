/** An election that an actor joins, and that must outlive the actor's crash. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { defineActor } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { boom, runToEnd, violationOf } from './agents.ts';

test('an actor that crashes and calls elect() again on restart ends its old lease term and gets a new one', async () => {
  const terms: AbortSignal[] = [];
  const controller = defineActor({
    name: 'controller',
    message: dwcp.LinkPing,
    initialState: ({ node }) => void node.elect('job', {}, ({ signal }) => terms.push(signal)),
    behavior: boom,
  });
  await runToEnd(
    async (node) => {
      await until(() => terms.length === 1);
      node.actor(controller).tell({});
      await until(() => terms.length === 2);
      assert.deepEqual(
        terms.map(({ aborted }) => aborted),
        [true, false],
      );
    },
    { actors: [controller], tolerateExceptions: true },
  );
});

test("an exception in a lease term's abort listener is reported as a fault, and does not end the process", async () => {
  const violation = await violationOf((node) =>
    node.elect('job', { signal: AbortSignal.timeout(500) }, ({ signal }) =>
      signal.addEventListener('abort', boom),
    ),
  );
  assert.equal(violation?.checker, 'exception');
});
