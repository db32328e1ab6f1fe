import { NULL_BATCH } from '../../../src/protocols/pbft/batch.ts';
import type { EvidenceContext } from '../../../src/protocols/pbft/evidence/evidence.ts';
import { PBFT_LIMITS } from '../../../src/protocols/pbft/limits.ts';
import { DOMAIN } from '../../pbft/group.ts';
import { isSimulatedSignature, sha256 } from '../../pbft/signing.ts';

/** A third party, which checks every signature itself. */
export function courtOf(members: number): EvidenceContext {
  const { checkpointEvery, window } = PBFT_LIMITS;
  return {
    domain: DOMAIN,
    members,
    batchesPerCheckpoint: checkpointEvery,
    window,
    nullDigest: sha256(NULL_BATCH),
    isSignatureValid: isSimulatedSignature,
  };
}
