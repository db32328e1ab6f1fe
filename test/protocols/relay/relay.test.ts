import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { RelayStage } from '../../../src/ports/local-sockets.ts';
import {
  formatEndpoint,
  parseEndpoint,
  parseEndpoints,
} from '../../../src/protocols/relay/endpoint.ts';
import { CONNECTIONS_MAX, RelayCore } from '../../../src/protocols/relay/relay.ts';
import { RELAY_DEFAULTS, shouldEncode } from '../../../src/protocols/relay/settings.ts';
import type { RelayEffect, RelayInput } from '../../../src/protocols/relay/types.ts';

const TARGET = 'unix:/run/ram';
const ROUTE = { target: TARGET, isEncoded: true };
const DOWN: RelayInput = { type: 'linkDown', peer: 'b' };
const CARRIED = { peer: 'b', connection: 7 };
const LINK: RelayInput = { type: 'linkUp', peer: 'b', peerRestarted: false };

function relay(...inputs: readonly RelayInput[]): RelayCore {
  const core = new RelayCore((target) => target === TARGET);
  for (const input of inputs) core.step(input);
  return core;
}

/** Summarises a step's effects. */
function summarize(effects: readonly RelayEffect[]): readonly string[] {
  return effects.map((effect) =>
    effect.type === 'sendMessage' ? `send ${effect.message.type}` : effect.type,
  );
}

const receivedInput = (message: (RelayInput & { type: 'received' })['message']): RelayInput => ({
  type: 'received',
  peer: 'b',
  message,
});
const OPENED = receivedInput({ type: 'opened', connection: 7, isEncoded: true });
const ACCEPTED: RelayInput = { type: 'accepted', ...CARRIED, ...ROUTE };

describe('a relay', () => {
  test('opens a connection at the peer before it reads from the local client', () => {
    const core = relay(LINK);
    assert.deepEqual(summarize(core.step(ACCEPTED)), ['receive', 'send open']);
    assert.deepEqual(summarize(core.step(OPENED)), ['send']);
  });

  test('closes a connection only once both sides have received all data', () => {
    const core = relay(LINK, ACCEPTED, OPENED);
    assert.deepEqual(summarize(core.step({ type: 'sentAll', ...CARRIED })), ['send ended']);
    assert.deepEqual(core.step(receivedInput({ type: 'ended', connection: 7 })), [
      { type: 'close', ...CARRIED, reason: null },
    ]);
    assert.equal(core.size, 0);
  });

  test('refuses a local client immediately while the link is down', () => {
    assert.deepEqual(summarize(relay().step(ACCEPTED)), ['close']);
  });

  test('connects only to addresses that it was configured to allow', () => {
    const core = relay(LINK);
    const asked = (target: string): readonly string[] =>
      summarize(core.step(receivedInput({ type: 'open', connection: 9, target, isEncoded: true })));
    assert.deepEqual(asked('tcp:127.0.0.1:22'), ['send closed']);
    assert.deepEqual(asked(TARGET), ['dial']);
  });

  test('retransmits data that may have been lost in a link failure', () => {
    const opening = relay(LINK, ACCEPTED, DOWN);
    assert.deepEqual(summarize(opening.step(LINK)), ['send held', 'send open']);
    const opened = relay(LINK, ACCEPTED, OPENED);
    opened.step({ type: 'sentAll', ...CARRIED });
    opened.step(DOWN);
    assert.deepEqual(summarize(opened.step(LINK)), ['send held', 'send ended']);
  });

  test('drops connections that the peer no longer has, and all of them if the peer restarted', () => {
    const inputs = [LINK, ACCEPTED, OPENED];
    assert.deepEqual(
      summarize(relay(...inputs).step(receivedInput({ type: 'held', connections: [7] }))),
      [],
    );
    assert.deepEqual(
      summarize(relay(...inputs).step(receivedInput({ type: 'held', connections: [] }))),
      ['close'],
    );
    assert.deepEqual(summarize(relay(...inputs).step({ ...LINK, peerRestarted: true })), ['close']);
  });

  test('keeps a connection whose open reply was lost in a link failure, and lists it to the peer instead of reopening it', () => {
    const [sent] = relay(LINK, ACCEPTED, DOWN).step(LINK);
    assert.deepEqual(sent, {
      type: 'sendMessage',
      peer: 'b',
      message: { type: 'held', connections: [7] },
    });
  });

  test('accepts a further connection during a link failure, so that the memory stream can follow a disk copy', () => {
    const core = relay(LINK, ACCEPTED, OPENED, DOWN);
    assert.deepEqual(
      summarize(core.step({ type: 'accepted', peer: 'b', connection: 8, ...ROUTE })),
      ['receive', 'send open'],
    );
  });

  test('measures a link failure from its start, and times out only while the link is still down', () => {
    const core = relay(LINK, ACCEPTED, OPENED);
    const due: RelayInput = { type: 'cutDue', peer: 'b' };
    const steps = [DOWN, DOWN, LINK, due, DOWN, due].map((input) => summarize(core.step(input)));
    assert.deepEqual(steps, [['timeCut'], [], ['send held'], [], ['timeCut'], ['close']]);
  });

  test('closes a connection with an overdue handshake only if it may be keeping a VM paused', () => {
    const ends = (stage: RelayStage, beside: RelayStage): boolean => {
      const core = relay(LINK, ACCEPTED, { type: 'accepted', peer: 'b', connection: 8, ...ROUTE });
      const stages = new Map<string, RelayStage>().set('b/7', stage).set('b/8', beside);
      return summarize(core.step({ type: 'handshakeDue', ...CARRIED, stages })).includes('close');
    };
    assert.deepEqual([ends('silent', 'disk'), ends('handshake', 'stream')], [true, true]);
    assert.deepEqual(
      [ends('silent', 'stream'), ends('disk', 'disk'), ends('stream', 'disk')],
      [false, false, false],
    );
  });

  test('sends no encoded frames to a peer that cannot decode them', () => {
    const plain = receivedInput({ type: 'opened', connection: 7, isEncoded: false });
    assert.deepEqual(summarize(relay(LINK, ACCEPTED).step(plain)), ['close', 'send closed']);
  });

  test('encodes data unless the link has low latency and no rate limit', () => {
    const near = { streams: 4, rttMinUs: 50 };
    assert.equal(shouldEncode(RELAY_DEFAULTS, near), false);
    assert.equal(shouldEncode(RELAY_DEFAULTS, { streams: 2, rttMinUs: 10_000 }), true);
    assert.equal(shouldEncode({ ...RELAY_DEFAULTS, maxBytesPerSec: 1e6 }, near), true);
  });

  test('carries a bounded number of connections', () => {
    const core = relay(LINK);
    for (let connection = 1; connection <= CONNECTIONS_MAX; connection += 1) {
      core.step({ type: 'accepted', peer: 'b', connection, ...ROUTE });
    }
    const next = { peer: 'b', connection: CONNECTIONS_MAX + 1 };
    assert.deepEqual(summarize(core.step({ type: 'accepted', ...next, ...ROUTE })), ['close']);
  });
});

test('a port range expands to each of its ports', () => {
  assert.deepEqual(parseEndpoints('h-1:7-8')?.map(formatEndpoint), ['tcp:h-1:7', 'tcp:h-1:8']);
  assert.deepEqual(parseEndpoints('/run/vm-1'), [{ path: '/run/vm-1' }]);
  for (const text of ['h:8-7', 'h:1-999', 'h:65535-65536', 'h:7-'])
    assert.equal(parseEndpoints(text), null, text);
});

test('an address is parsed as a socket path or a port, in the common notations', () => {
  const same: Readonly<Record<string, string>> = {
    '/run/dwcp/ram': 'unix:/run/dwcp/ram',
    'unix:/run/dwcp/ram': 'unix:/run/dwcp/ram',
    'unix:///run/dwcp/ram': 'unix:/run/dwcp/ram',
    '127.0.0.1:49200': 'tcp:127.0.0.1:49200',
    'tcp://127.0.0.1:49200': 'tcp:127.0.0.1:49200',
    '[::1]:49200': 'tcp:[::1]:49200',
    'localhost:1': 'tcp:localhost:1',
  };
  for (const [text, name] of Object.entries(same)) {
    const place = parseEndpoint(text);
    assert.equal(place === null ? null : formatEndpoint(place), name, text);
  }
  for (const text of [
    '',
    'ram',
    '/run/',
    '::1:80',
    'host:0',
    'host:65536',
    'host:',
    `/${'x'.repeat(107)}`,
  ]) {
    assert.equal(parseEndpoint(text), null, text);
  }
});
