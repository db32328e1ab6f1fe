import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { test } from 'node:test';
import { dwcp } from '#wire';
import {
  ENCRYPTION_FEATURES,
  type EncryptionPolicy,
  requiredFeaturesFor,
} from '../../../src/protocols/link/encryption.ts';
import {
  type HandshakeEffect,
  type HandshakeOptions,
  LinkHandshake,
} from '../../../src/protocols/link/handshake.ts';
import {
  deriveLinkSecrets,
  type KeyDerivationInput,
} from '../../../src/protocols/link/link-keys.ts';
import { NO_NETWORK } from '../../../src/protocols/link/network-path.ts';
import {
  encodeJoinAccept,
  encodeJoinRequest,
  unverifiedNodeIdOf,
  verifyJoinAccept,
  verifyJoinRequest,
} from '../../../src/protocols/link/stream-join.ts';
import { hkdfSha256 } from '../../../src/system/hkdf.ts';
import { asReceived } from '../../../src/util/protobuf.ts';

const base: HandshakeOptions = {
  nodeId: 'a',
  peer: 'b',
  incarnation: new Uint8Array(16).fill(1),
  lastPeerIncarnation: null,
  features: [],
  requiredFeatures: [],
  network: NO_NETWORK,
  advertised: {
    control: { host: '127.0.0.1', port: 7000 },
    bulk: { host: '127.0.0.1', port: 7001 },
  },
  keyRandom: new Uint8Array(32).fill(3),
};
const hello: dwcp.ILinkHello = {
  versionMin: 1,
  versionMax: 2,
  node: 'b',
  incarnation: new Uint8Array(16).fill(2),
  bulkHost: '127.0.0.1',
  bulkPort: 7002,
};

function judge(
  change: Partial<dwcp.ILinkHello>,
  options: Partial<HandshakeOptions> = {},
): HandshakeEffect {
  const effects = new LinkHandshake({ ...base, ...options }).step({
    type: 'hello',
    hello: asReceived(dwcp.LinkHello, { ...hello, ...change }),
  });
  return effects[effects.length - 1] as HandshakeEffect;
}

function refusalOf(effect: HandshakeEffect): string {
  assert.equal(effect.type, 'refused');
  return effect.type === 'refused' ? `${effect.error.code}: ${effect.error.message}` : '';
}

test("two hosts of the same version complete the handshake and learn each other's bulk stream address", () => {
  const a = new LinkHandshake(base);
  const b = new LinkHandshake({ ...base, nodeId: 'b', peer: 'a', features: ['lz4'] });
  const [sent] = a.step({ type: 'start' });
  assert.ok(sent?.type === 'send' && sent.envelope.linkHello);
  const wire = dwcp.Envelope.decode(dwcp.Envelope.encode(sent.envelope).finish());
  const [effect] = b.step({ type: 'hello', hello: wire.linkHello ?? assert.fail() });
  assert.ok(effect?.type === 'established');
  assert.deepEqual(effect.agreement, {
    version: 3,
    features: [],
    peerRestarted: false,
    encryption: null,
    peerIncarnation: base.incarnation,
    peerAddresses: base.advertised,
    peerNetwork: NO_NETWORK,
  });
});

test('the highest common protocol version is used, and both sides refuse the link if there is none', () => {
  const newer = judge({ versionMin: 1, versionMax: 9 });
  assert.ok(newer.type === 'established' && newer.agreement.version === 3);
  assert.match(refusalOf(judge({ versionMin: 4, versionMax: 9 })), /ERR_DWCP_VERSION.*4 to 9/);
  const told = new LinkHandshake(base).step({
    type: 'refused',
    refusal: { code: 'ERR_DWCP_VERSION', message: 'too old' },
  });
  assert.match(refusalOf(told[0] as HandshakeEffect), /ERR_DWCP_VERSION: refused by b: too old/);
});

test('a peer of 0.4.0 agrees on protocol version 2', () => {
  const effect = judge({ versionMin: 1, versionMax: 2 });
  assert.equal(effect.type === 'established' && effect.agreement.version, 2);
});

test('a peer before 0.4.0 finds its version in the hello, so that it goes on to read the refusal', () => {
  const [sent] = new LinkHandshake(base).step({ type: 'start' });
  assert.equal(sent?.type === 'send' && sent.envelope.linkHello?.versionMin, 1);
});

test('a peer before 0.4.0 is refused, and both hosts learn which one to upgrade, and to what', () => {
  const old = asReceived(dwcp.LinkHello, { ...hello, versionMax: 1 });
  const [sent, refused] = new LinkHandshake(base).step({ type: 'hello', hello: old });
  const wayOut = /b runs a release of dwcp before 0\.4\.0.*upgrade b to 0\.4\.0 first/;
  assert.ok(sent?.type === 'send' && refused?.type === 'refused');
  assert.equal(refused.error.code, 'ERR_DWCP_VERSION');
  assert.match(refused.error.message, wayOut);
  assert.match(sent.envelope.linkRefused?.message ?? '', wayOut);
});

test('an unknown required feature is refused by its name, an unknown optional one is ignored', () => {
  const refusal = refusalOf(judge({ requiredFeatures: ['teleport'] }));
  assert.match(refusal, /ERR_DWCP_FEATURE: b requires the feature "teleport"/);
  const effect = judge({ optionalFeatures: ['x', 'lz4'] }, { features: ['lz4'] });
  assert.deepEqual(effect.type === 'established' && effect.agreement.features, ['lz4']);
});

test('fields that this version does not know are tolerated', () => {
  const bytes = dwcp.LinkHello.encode(hello).finish();
  const extended = Uint8Array.of(...bytes, 0xfa, 0x3f, 2, 1, 2);
  assert.equal(judge(dwcp.LinkHello.decode(extended)).type, 'established');
});

test('a peer is reported as restarted if its process changed, but not if it only reconnected', () => {
  const restarted = (last: number): unknown => {
    const effect = judge({}, { lastPeerIncarnation: new Uint8Array(16).fill(last) });
    return effect.type === 'established' && effect.agreement.peerRestarted;
  };
  assert.equal(restarted(2), false);
  assert.equal(restarted(3), true);
});

test('a hello with the wrong host name, a second hello and a too-short incarnation id are refused', () => {
  assert.match(refusalOf(judge({ node: 'c' })), /ERR_DWCP_IDENTITY/);
  assert.match(refusalOf(judge({ incarnation: new Uint8Array(3) })), /ERR_DWCP_PROTOCOL/);
  const handshake = new LinkHandshake(base);
  handshake.step({ type: 'hello', hello: asReceived(dwcp.LinkHello, hello) });
  const again = handshake.step({ type: 'hello', hello: asReceived(dwcp.LinkHello, hello) });
  assert.match(refusalOf(again[again.length - 1] as HandshakeEffect), /second handshake/);
});

const key = {
  hmac: (secret: Uint8Array, data: Uint8Array): Uint8Array =>
    createHmac('sha256', secret).update(data).digest(),
  secret: new Uint8Array(32).fill(5),
};
const challenge = new Uint8Array(16).fill(6);
const request = { node: 'b', streamIndex: 3, nonce: new Uint8Array(16).fill(7) };

test('a stream join authenticated with the link secret is accepted, and the reply is authenticated too', () => {
  const join = encodeJoinRequest(key, challenge, request);
  assert.ok(join.length <= 256, `${join.length} bytes`);
  assert.equal(unverifiedNodeIdOf(join), 'b');
  assert.deepEqual(verifyJoinRequest(key, 'b', challenge, join), { ok: true, value: request });
  const accept = encodeJoinAccept(key, challenge, request.nonce);
  assert.equal(verifyJoinAccept(key, challenge, request.nonce, accept), true);
  assert.equal(verifyJoinAccept(key, challenge, new Uint8Array(16), accept), false);
  assert.equal(verifyJoinAccept(key, new Uint8Array(16), request.nonce, accept), false);
});

test('a stream join is rejected with a flipped bit or the wrong challenge, peer or secret', () => {
  const join = encodeJoinRequest(key, challenge, request);
  for (let bit = 0; bit < join.length * 8; bit += 1) {
    const forged = Uint8Array.from(join);
    forged[bit >> 3] = (forged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
    assert.equal(verifyJoinRequest(key, 'b', challenge, forged).ok, false, `bit ${bit}`);
  }
  assert.equal(verifyJoinRequest(key, 'b', new Uint8Array(16), join).ok, false);
  assert.equal(verifyJoinRequest(key, 'c', challenge, join).ok, false);
  const other = { ...key, secret: new Uint8Array(32) };
  assert.equal(verifyJoinRequest(other, 'b', challenge, join).ok, false);
  assert.equal(verifyJoinRequest(key, 'b', challenge, new Uint8Array(0)).ok, false);
});

test('traffic is encrypted if either side asks for it, with the longer key, and otherwise is not', () => {
  const agreed = (ours: EncryptionPolicy, theirs: EncryptionPolicy): number | null => {
    const effect = judge(
      {
        requiredFeatures: [...requiredFeaturesFor(theirs)],
        optionalFeatures: [...ENCRYPTION_FEATURES],
        keyRandom: new Uint8Array(32).fill(4),
      },
      { features: ENCRYPTION_FEATURES, requiredFeatures: requiredFeaturesFor(ours) },
    );
    assert.ok(effect.type === 'established');
    return effect.agreement.encryption?.keyBits ?? null;
  };
  assert.equal(agreed('off', 'off'), null);
  assert.equal(agreed('aes-128-gcm', 'off'), 128);
  assert.equal(agreed('off', 'aes-128-gcm'), 128);
  assert.equal(agreed('aes-256-gcm', 'off'), 256);
  assert.equal(agreed('aes-128-gcm', 'aes-256-gcm'), 256);
  assert.equal(agreed('aes-256-gcm', 'aes-128-gcm'), 256);
});

test('with encryption required, a peer is refused for a missing feature, which the error names, or an invalid nonce', () => {
  const options = {
    features: ENCRYPTION_FEATURES,
    requiredFeatures: requiredFeaturesFor('aes-256-gcm'),
  };
  assert.match(
    refusalOf(judge({}, options)),
    /ERR_DWCP_FEATURE: b lacks the feature "sealed-bulk"/,
  );
  const half = { optionalFeatures: ['sealed-bulk'], keyRandom: new Uint8Array(32) };
  assert.match(refusalOf(judge(half, options)), /lacks the feature "sealed-bulk-256"/);
  const offered = { optionalFeatures: [...ENCRYPTION_FEATURES] };
  for (const length of [0, 16, 31, 33]) {
    const keyRandom = new Uint8Array(length);
    assert.match(
      refusalOf(judge({ ...offered, keyRandom }, options)),
      /ERR_DWCP_PROTOCOL.*random bytes/,
    );
  }
  // A build without encryption meets a peer that requires it. The old build refuses too, and names
  // the feature.
  const old = judge({ requiredFeatures: ['sealed-bulk'] });
  assert.match(refusalOf(old), /ERR_DWCP_FEATURE: b requires the feature "sealed-bulk"/);
});

const [randomOfA, randomOfB] = [new Uint8Array(32).fill(8), new Uint8Array(32).fill(9)];
const ofA = { keyBits: 128, ownRandom: randomOfA, peerRandom: randomOfB } as const;
const ofB = { keyBits: 128, ownRandom: randomOfB, peerRandom: randomOfA } as const;

function secretsOfA(over: Partial<KeyDerivationInput> = {}): string[] {
  const made = deriveLinkSecrets({
    hkdf: hkdfSha256,
    secret: new Uint8Array(32).fill(7),
    encryption: ofA,
    nodeId: 'a',
    peer: 'b',
    ...over,
  });
  return [made.sendSecret, made.receiveSecret].map((secret) => Buffer.from(secret).toString('hex'));
}

test("one side's send key is the other's receive key", () => {
  const [send, receive] = secretsOfA();
  assert.deepEqual(secretsOfA({ encryption: ofB, nodeId: 'b', peer: 'a' }), [receive, send]);
});

test('the secrets of a link are those that release 0.4.0 derives', () => {
  assert.deepEqual(secretsOfA(), [
    '961fca04688984a381d3b781c531d6fdc1c73d91cf7a76d36d9685e2749aaa18',
    '93f716a6da5536ca1a628eef6793a9aebd57dc231dfe4994c1f84603e03386d3',
  ]);
  assert.deepEqual(secretsOfA({ encryption: { ...ofA, keyBits: 256 } }), [
    'c90a03abdf3172d02d39079a4b25c4ac0b378bc67af4678e2e5887a9c7bba056',
    'f34bb74e6206da0479dc10fc60f0a2104ec9223eabcf8246795372b97216a2c3',
  ]);
});

test("derived keys differ by channel, either side's nonce, peer, key size and direction", () => {
  const one = (byte: number): Uint8Array => new Uint8Array(32).fill(byte);
  const all = [
    secretsOfA(),
    secretsOfA({ secret: one(1) }),
    secretsOfA({ encryption: { ...ofA, ownRandom: one(2) } }),
    secretsOfA({ encryption: { ...ofA, peerRandom: one(2) } }),
    secretsOfA({ encryption: { ...ofA, keyBits: 256 } }),
    secretsOfA({ peer: 'c' }),
  ].flat();
  assert.equal(new Set(all).size, all.length);
});
