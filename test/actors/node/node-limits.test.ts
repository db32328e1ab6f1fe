import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  validateBandwidth,
  validateMigrateOptions,
  validateNodeOptions,
} from '../../../src/actors/options/accept.ts';
import type { StartNodeOptions } from '../../../src/api.ts';

const MINIMAL: StartNodeOptions = {
  id: 'a',
  listen: { host: '127.0.0.1', port: 0 },
  peers: [],
  dataDir: '/tmp/none',
  identity: { certFile: 'a.pem', keyFile: 'a.key', caFile: 'ca.pem' },
};

test('node options within their ranges are accepted, and so is a minimal set of options', () => {
  assert.deepEqual(validateNodeOptions(MINIMAL), MINIMAL);
  const some = { ...MINIMAL, streams: 'auto', chunkBytes: 65_536, maxConcurrentMigrations: 1 };
  assert.deepEqual(validateNodeOptions(some as StartNodeOptions), some);
  validateNodeOptions({ ...MINIMAL, streams: 512, windowBytes: 2 ** 32, maxCpuPercent: 6400 });
});

test('an out-of-range node option is refused with a usage error that names the option', () => {
  const wrong: readonly Partial<StartNodeOptions>[] = [
    ...[{ streams: 0 }, { streams: 513 }, { streams: 1.5 }, { chunkBytes: 65_537 }],
    ...[{ chunkBytes: 2 ** 25 }, { windowBytes: 1 }, { maxConcurrentMigrations: 0 }],
    ...[{ bulkPort: 65_536 }, { maxBandwidth: -1 }, { migrationBandwidth: Number.NaN }],
    ...[{ maxCpuPercent: 1e6 }, { group: { voters: [], electionMs: 49 } }],
    ...[{ id: 'host a' }, { dataDir: '' }],
  ];
  for (const options of wrong) {
    const [name] = Object.keys(options);
    assert.throws(() => validateNodeOptions({ ...MINIMAL, ...options }), {
      code: 'ERR_DWCP_USAGE',
      message: new RegExp(`^${name}(\\.electionMs)? cannot be `),
      hint: /^It must be /,
    });
  }
});

test('missing, unknown, duplicate and wrongly typed node options are refused with an error that names them', () => {
  const refused = (more: object, message: RegExp): void =>
    assert.throws(() => validateNodeOptions({ ...MINIMAL, ...more }), {
      code: 'ERR_DWCP_USAGE',
      message,
    });
  refused({ listen: { host: '127.0.0.1', port: Number.NaN } }, /^listen\.port cannot be NaN/);
  refused({ listen: undefined }, /^listen is missing/);
  refused({ dataDir: undefined }, /^dataDir is missing/);
  refused({ peers: undefined }, /^peers is missing/);
  refused({ identity: { certFile: 'a.pem' } }, /^identity\.keyFile is missing/);
  refused({ encryption: 'yes' }, /^encryption cannot be "yes"/);
  refused({ linkMode: 'fast' }, /^linkMode cannot be "fast"/);
  refused({ linkmode: 'internet' }, /^there is no option "linkmode"/);
  refused(
    {
      peers: [
        { id: 'b', host: 'b', port: 7 },
        { id: 'b', host: 'c', port: 7 },
      ],
    },
    /peers\.1/,
  );
  refused({ peers: [{ id: 'a', host: 'b', port: 7 }] }, /peers\.0\.id: "a" is named twice/);
  refused({ peers: [{ id: 'b', host: 'b b', port: 7 }] }, /^peers\.0\.host cannot be "b b"/);
});

test('a port given as a string and an IPv6 address in brackets are accepted and normalized', () => {
  const listen = { host: '[::1]', port: '7000' } as unknown as StartNodeOptions['listen'];
  assert.deepEqual(validateNodeOptions({ ...MINIMAL, listen }).listen, { host: '::1', port: 7000 });
});

test('a negative, fractional, infinite or too large bandwidth limit is refused', () => {
  validateBandwidth(0);
  validateBandwidth(Number.MAX_SAFE_INTEGER);
  for (const bytesPerSec of [-1, 0.5, Number.POSITIVE_INFINITY, 2 ** 60]) {
    assert.throws(() => validateBandwidth(bytesPerSec), { code: 'ERR_DWCP_USAGE' });
  }
});

test('invalid migration options are refused with a usage error that names the option', () => {
  const options = { to: 'b', maxDowntimeMs: 100, maxDowntimeCeilingMs: 200 } as const;
  assert.deepEqual(validateMigrateOptions(options), options);
  const wrong = [
    ...[{ verify: 'yes' }, { profile: 'v9' }, { to: 'b b' }, { maxDowntimeCeilingMs: 99 }],
    ...[{ throttlePercentMax: 100 }, { maxDowntimeMs: Number.NaN }, { allowPostcopy: 1 }],
  ];
  for (const more of wrong) {
    const [name] = Object.keys(more);
    assert.throws(() => validateMigrateOptions({ ...options, ...more } as never), {
      code: 'ERR_DWCP_USAGE',
      message: new RegExp(`^${name} cannot be`),
    });
  }
});
