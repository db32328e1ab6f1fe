import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseMigrateFlags } from '../util/migrate-flags.ts';

test('each flag of a migration sets the option of its row', () => {
  const flags = `--ignore-rules --hold --cutover-at 2100-01-01T00:00Z --hold-interval 20
    --max-downtime 50 --max-downtime-ceiling 900 --throttle 60 --allow-postcopy --max-bandwidth 1KiB/s
    --verify strict --no-shared-ram --profile v1 --disks auto --disk a=/x --disk b=copy --overwrite`;
  assert.deepEqual(parseMigrateFlags(...flags.split(/\s+/)), {
    ignoreRules: true,
    hold: true,
    cutoverAt: Date.UTC(2100, 0),
    holdIntervalMs: 20,
    maxDowntimeMs: 50,
    maxDowntimeCeilingMs: 900,
    throttlePercentMax: 60,
    allowPostcopy: true,
    maxBandwidth: 1024,
    verify: 'strict',
    sharedRam: false,
    profile: 'v1',
    disks: 'auto',
    diskChoices: { a: '/x', b: 'copy' },
    overwriteDisks: true,
  });
});

test('a flag that is not given leaves its option to the agent', () => {
  assert.deepEqual(parseMigrateFlags(), {});
});

test('a malformed number is refused under the name of its flag', () => {
  assert.throws(() => parseMigrateFlags('--throttle', '1.5'), {
    code: 'ERR_DWCP_USAGE',
    message: '--throttle cannot be "1.5"',
  });
});

test('an empty --verify is refused, because the agent would take it for the default', () => {
  assert.throws(() => parseMigrateFlags('--verify', ''), /after, strict, off/);
});
