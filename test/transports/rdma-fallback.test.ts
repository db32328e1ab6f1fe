import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  negotiatedRdmaSettings,
  rdmaFeatures,
  rdmaPlan,
  requiredRdmaFeatures,
} from '../../src/actors/link/rdma.ts';
import type { LinkAgreement } from '../../src/protocols/link/handshake.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { assertEqualMemory, MIB, pairUp, transferPages } from './bulk-pair.ts';

// No RDMA device, emulated or not, has the address of loopback.
test('streams that prefer RDMA fall back to TCP when it is unavailable, and report why', async () => {
  const pair = await pairUp({ streams: 2, rdma: 'prefer' });
  try {
    assertEqualMemory(await transferPages(pair, 8 * MIB));
    for (const link of [pair.source, pair.target]) {
      // One stream may carry the whole move while the other still negotiates.
      await until(() => link.counters().streams >= 2 && link.counters().rdma.fallbacks >= 2);
      const { rdma, streams } = link.counters();
      assert.equal(streams, 2);
      assert.equal(rdma.streams, 0);
      assert.equal(rdma.writtenBytes, 0);
      assert.equal(rdma.fallbacks, 2);
      assert.match(rdma.fallback, /RDMA|rdma/);
    }
  } finally {
    pair.close();
  }
});

test('streams that require RDMA close without carrying data when it is unavailable', async () => {
  const pair = await pairUp({ streams: 0 });
  const ended: DwcpError[] = [];
  try {
    pair.source.setRdma('require', '');
    pair.target.setRdma('require', '');
    const stream = pair.dialling.dial({
      address: { host: '127.0.0.1', port: pair.port },
      localAddress: null,
      congestionControl: 'reno',
      connectTimeoutMs: 30_000,
    });
    stream.subscribe((event) => {
      if (event.type === 'challenge') stream.sendJoin(event.challenge);
      else if (event.type === 'join') stream.attach(pair.source);
      else if (event.error !== null) ended.push(event.error);
    });
    await until(() => ended.length > 0 && pair.lost.length > 0);
    const codes = [...ended, ...pair.lost].map(({ code }) => code);
    assert.ok(codes.includes('ERR_DWCP_UNSUPPORTED'), codes.join());
    assert.equal(pair.source.counters().streams, 0);
    assert.equal(pair.target.counters().streams, 0);
  } finally {
    pair.close();
  }
});

const AGREEMENT = { features: ['rdma'] } as unknown as LinkAgreement;
const WITHOUT = { features: [] } as unknown as LinkAgreement;

test('transport auto uses RDMA if both hosts have it, and falls back without a warning otherwise', () => {
  const plan = rdmaPlan({}, () => null);
  assert.deepEqual(rdmaFeatures(plan), ['rdma', 'rdma-windows']);
  assert.deepEqual(requiredRdmaFeatures(plan), []);
  const off = { policy: 'off', fallbackReason: '' };
  const on = { policy: 'prefer', fallbackReason: '' };
  assert.deepEqual(negotiatedRdmaSettings(plan, 'b', AGREEMENT), on);
  assert.deepEqual(negotiatedRdmaSettings(plan, 'b', WITHOUT), off);
  const bare = rdmaPlan({}, () => 'no device');
  assert.deepEqual(rdmaFeatures(bare), []);
  assert.deepEqual(negotiatedRdmaSettings(bare, 'b', WITHOUT), off);
});

test('transport rdma reports which host lacks RDMA, and transport tcp does not look for a device', () => {
  const plan = rdmaPlan({ transport: 'rdma' }, () => null);
  assert.match(negotiatedRdmaSettings(plan, 'b', WITHOUT).fallbackReason, /^b offers no RDMA$/);
  const bare = rdmaPlan({ transport: 'rdma' }, () => 'no device');
  assert.equal(negotiatedRdmaSettings(bare, 'b', WITHOUT).fallbackReason, 'no device');
  assert.equal(
    rdmaPlan({ transport: 'tcp' }, () => assert.fail('TCP looks for no device')),
    null,
  );
});

test('requiring RDMA fails on a host without it, and rejects peers without it', () => {
  const settings = { transport: 'rdma', requireTransport: true } as const;
  assert.throws(
    () => rdmaPlan(settings, () => 'no device'),
    (error) =>
      error instanceof DwcpError &&
      error.code === 'ERR_DWCP_UNSUPPORTED' &&
      /no device/.test(error.message),
  );
  const plan = rdmaPlan(settings, () => null);
  assert.deepEqual(requiredRdmaFeatures(plan), ['rdma']);
  assert.equal(negotiatedRdmaSettings(plan, 'b', AGREEMENT).policy, 'require');
});
