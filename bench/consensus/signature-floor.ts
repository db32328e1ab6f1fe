/** The rate at which this machine could order commands if checking signatures were all the work. */
import { generateKeyPairSync, sign, verify } from 'node:crypto';
import { availableParallelism } from 'node:os';
import { pbftQuorumOf } from '../../src/protocols/consensus/quorum.ts';
import type { Floor } from '../document.ts';

/** For each batch, each member of a quorum verifies two votes from every other member. */
export function signatureFloor(members: number, operationsPerBatch: number): Floor {
  const quorum = pbftQuorumOf(members);
  const checks = quorum * 2 * (quorum - 1);
  const batchesPerSec = (availableParallelism() * 1000) / (checks * fastestCheckMs());
  return {
    name: `${checks} checks of Ed25519 a batch, on all cores`,
    value: operationsPerBatch * batchesPerSec,
  };
}

function fastestCheckMs(): number {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  const vote = new Uint8Array(160);
  const signature = sign(null, vote, privateKey);
  const samples = Array.from({ length: 100 }, () => {
    const startedMs = performance.now();
    verify(null, vote, publicKey, signature);
    return performance.now() - startedMs;
  });
  return Math.min(...samples);
}
