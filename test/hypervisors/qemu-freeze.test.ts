/** A change through another monitor that comes after the last query to QEMU, but before its freeze. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type SourceDependencies, SourceRunner } from '../../src/hypervisors/qemu/source/runner.ts';
import { requestSucceeded } from '../../src/protocols/vmm/source/requests.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { ManualClock } from '../conformance/manual-clock.ts';

type Files = readonly string[];

/** Checks and freezes a QEMU that has these files open. */
function freeze(atStart: Files, atCheck: Files, atFreeze: Files): Promise<void> {
  let openFiles = atStart;
  const inspector = {
    openFiles: () => openFiles,
    checkLaunchUnchanged: (_launch: unknown, done: Completion<void>) => {
      openFiles = atFreeze;
      setImmediate(done, succeeded(undefined));
    },
  };
  const process = { onEvent: () => () => {}, onExit: () => () => {} };
  const vm = { process, inspector, clock: new ManualClock(), description: { name: 'vm' } };
  const runner = new SourceRunner<'check', never, never>(
    { vm, options: {} } as unknown as SourceDependencies,
    {
      step: ({ type }) =>
        type === 'answer'
          ? [requestSucceeded('freezeForSwitchover')]
          : [{ type: 'checkUnchanged', tag: 'check' }],
    },
    () => {},
  );
  openFiles = atCheck;
  return toPromise((done) => runner.freezeForSwitchover(done));
}

test('the freeze fails if QEMU has opened a file since the last check', async () => {
  await assert.rejects(freeze(['/base'], ['/base'], ['/base', '/snapshot']), {
    code: 'ERR_DWCP_GUEST_STATE',
    message: /"vm" changed during the migration: its QEMU opened \/snapshot/,
  });
});

test('the freeze accepts a closed file, a rotated log, and an image that was being reopened at the check', async () => {
  await assert.doesNotReject(freeze(['/base', '/disc'], ['/base', '/disc'], ['/base']));
  await assert.doesNotReject(freeze(['/log'], ['/log.1'], ['/log.1']));
  await assert.doesNotReject(freeze(['/base'], [], ['/base']));
});
