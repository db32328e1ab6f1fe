/**
 * The binary encoding of the log's entries about changing the consensus engine, and of the
 * supporting statements that PBFT requires. It follows the conventions of `codec.ts`.
 */
import type {
  Attestation,
  EngineName,
  Era,
  EraProposal,
  EraProposalConsent,
  VoterKey,
} from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';

/** An engine's index is its encoded byte. */
const ENGINES: readonly EngineName[] = ['raft', 'pbft'];

export function writeEra(writer: ByteWriter, era: Era): void {
  writeEngineAndKeys(writer.number(era.number).number(era.sinceMs).text(era.why), era);
}

export function readEra(reader: ByteReader): Era {
  return {
    number: reader.number(),
    sinceMs: reader.number(),
    why: reader.name(),
    ...readEngineAndKeys(reader),
  };
}

export function writeConsent(
  writer: ByteWriter,
  { host, atMs, why, proposal }: EraProposalConsent,
): ByteWriter {
  return writeProposal(writer.name(host).number(atMs).text(why), proposal);
}

export function readConsent(reader: ByteReader): EraProposalConsent {
  return {
    host: reader.name(),
    atMs: reader.number(),
    why: reader.name(),
    proposal: readProposal(reader),
  };
}

export function writeProposal(writer: ByteWriter, proposal: EraProposal): ByteWriter {
  return writeEngineAndKeys(writer, proposal)
    .optional(proposal.adds, (host) => writer.name(host))
    .optional(proposal.removes, ({ host, isFenced }) => writer.name(host).byte(isFenced ? 1 : 0));
}

function readProposal(reader: ByteReader): EraProposal {
  return {
    ...readEngineAndKeys(reader),
    adds: reader.optional(() => reader.name()),
    removes: reader.optional(() => ({ host: reader.name(), isFenced: reader.flag() })),
  };
}

/**
 * Encodes a host's statement in support of a VM's change of owner. The caller writes the
 * statement's type.
 */
export function writeAttestation(
  writer: ByteWriter,
  { vm, epoch, host, inFavourOf }: Attestation,
): ByteWriter {
  return writer.name(vm).number(epoch).name(host).name(inFavourOf);
}

export function readAttestation(reader: ByteReader, type: Attestation['type']): Attestation {
  return {
    type,
    vm: reader.name(),
    epoch: reader.number(),
    host: reader.name(),
    inFavourOf: reader.name(),
  };
}

type EngineWithVoterKeys = Pick<Era, 'engine' | 'voterKeys'>;

function writeEngineAndKeys(
  writer: ByteWriter,
  { engine, voterKeys }: EngineWithVoterKeys,
): ByteWriter {
  return writer.byte(ENGINES.indexOf(engine)).list(voterKeys, (voterKey) => {
    const { group, nodeId, publicKey, certificatePem, signature } = voterKey;
    for (const text of [group, nodeId, publicKey, certificatePem, signature]) writer.document(text);
  });
}

function readEngineAndKeys(reader: ByteReader): EngineWithVoterKeys {
  const readVoterKey = (): VoterKey => ({
    group: reader.document(),
    nodeId: reader.document(),
    publicKey: reader.document(),
    certificatePem: reader.document(),
    signature: reader.document(),
  });
  return {
    engine: ENGINES[reader.byte()] ?? reader.markMalformed('raft'),
    voterKeys: reader.list(readVoterKey),
  };
}
