import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { simulatedSigner, simulatedVoterKey } from '../../../sim/pbft/dependencies.ts';
import { sha256 } from '../../../sim/pbft/signing.ts';
import {
  EraTransition,
  type EraTransitionEffect,
  type InheritedState,
} from '../../../src/protocols/consensus/era-transition.ts';
import {
  certificateToWire,
  type EraCertificate,
  type EraConfiguration,
  type EraHandOver,
  signHandOver,
} from '../../../src/protocols/consensus/hand-over.ts';

const VOTERS = [...'abcd'];
const FIRST: EraConfiguration = { era: 1, engine: 'pbft', voters: VOTERS, initialVoters: VOTERS };
/** Three chunks. */
const STATE = new Uint8Array(300_000).map((_, at) => at % 251);
const NEXT: EraHandOver = {
  ...FIRST,
  era: 2,
  signers: VOTERS,
  digest: sha256(STATE),
  stateBytes: STATE.length,
};

const signerOf = (host: string) => simulatedSigner(simulatedVoterKey(host, host.charCodeAt(0)));

function certificate(hosts: string, change: Partial<EraHandOver> = {}): EraCertificate {
  const certificate = signHandOver({ ...NEXT, ...change }, signerOf('a'));
  return {
    ...certificate,
    signatures: [...hosts].map((host) => signerOf(host).sign(certificate.statement)),
  };
}

function host(chain: readonly EraCertificate[] = [], state: Uint8Array = STATE): EraTransition {
  const regime = chain.at(-1)?.handOver ?? FIRST;
  return new EraTransition({
    self: 'a',
    eraConfiguration: regime,
    inheritedState: { chain, state },
    signer: signerOf('a'),
    digest: sha256,
  });
}

function tell(
  core: EraTransition,
  peer: string,
  fields: dwcp.IEraMessage,
): readonly EraTransitionEffect[] {
  const message = dwcp.EraMessage.decode(dwcp.EraMessage.encode(fields).finish());
  return core.step({ type: 'message', peer, message, nowUs: 0 });
}

/**
 * Returns the state that a host in the first era inherits after exchanging messages with `other`.
 */
function follow(other: EraTransition): InheritedState | null {
  let [speaker, hearer] = [other, host()];
  let effects = other.step({ type: 'linkUp', peer: 'b', nowUs: 0 });
  while (effects[0]?.type === 'send') {
    effects = tell(hearer, 'b', effects[0].message);
    [speaker, hearer] = [hearer, speaker];
  }
  return effects[0]?.type === 'enter' ? effects[0].inheritedState : null;
}

test('a host enters the next era once a quorum of voters has signed the same state', () => {
  const core = host();
  core.step({ type: 'ended', handOver: NEXT, state: STATE, nowUs: 0 });
  const enters = (peer: string, certificate: EraCertificate): boolean =>
    tell(core, peer, { era: 1, word: certificateToWire(certificate) }).some(
      ({ type }) => type === 'enter',
    );
  assert.equal(enters('b', certificate('b')), false);
  assert.equal(enters('c', certificate('b')), false, "another host's signature");
  assert.equal(enters('e', certificate('e')), false, 'no voter');
  assert.equal(enters('d', certificate('d', { digest: '0' })), false, 'another state');
  assert.equal(enters('c', certificate('c')), true);
});

test('a host that missed several eras catches up by a chain of certificates, including from voters it never knew', () => {
  const voters = [...'cdef'];
  const chain = [certificate('bcd', { voters }), certificate('def', { era: 3, signers: voters })];
  assert.equal(sha256(follow(host(chain))?.state ?? new Uint8Array()), NEXT.digest);
  assert.equal(follow(host(chain.slice(1))), null);
});

test('a host that missed an era rejects a certificate without a valid quorum, and a state that does not match it', () => {
  const worthless = {
    'too few': certificate('cd'),
    'one voter three times': certificate('ddd', { signers: [...'dddd'] }),
    strangers: certificate('dxyz', { signers: [...'dxyz'] }),
    'another group': certificate('bcd', { initialVoters: [...'abcx'] }),
    'another statement': {
      ...certificate('bcd'),
      statement: certificate('', { engine: 'raft' }).statement,
    },
  };
  for (const [what, each] of Object.entries(worthless))
    assert.equal(follow(host([each])), null, what);
  assert.equal(follow(host([certificate('bcd')], STATE.with(200_000, 255))), null);
});
