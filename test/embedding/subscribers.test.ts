/** What a node does when a subscriber of one of its observables throws. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { map } from 'rxjs';
import { Fleet } from '../integration/fleet.ts';
import { until } from '../util/until.ts';

function fail(): never {
  throw new Error('planted');
}

test("without a logger, a subscriber's exception becomes a process warning, and causes no loop on events$", async (context) => {
  const warn = context.mock.method(process, 'emitWarning', () => {});
  const fleet = new Fleet(['a'], ['a']);
  context.after(() => fleet.end());
  const node = await fleet.start('a');
  const faults: string[] = [];
  node.events$.pipe(map((event) => event)).subscribe((event) => {
    if (event.type !== 'fault') return;
    faults.push(event.error.message);
    fail();
  });
  node.migrate('no-such-vm', { to: 'b' }).progress$.subscribe({ complete: fail });
  await until(() => faults.length > 0);
  await node.ready();
  assert.deepEqual(faults, ['a subscriber of progress$ threw: planted']);
  assert.deepEqual(
    warn.mock.calls.map((call) => (call.arguments[0] as Error).message),
    ['a subscriber of progress$ threw: planted', 'a subscriber of events$ threw: planted'],
  );
});
