/** The order of the replicated state's tables in a snapshot, in each data format. */

import { assert } from '../../util/assert.ts';
import { ByteReader, ByteWriter } from './bytes.ts';
import type { ReplicatedState } from './state.ts';

/**
 * Marks a snapshot that starts with the host table; no epoch is this high. Until the membership
 * changes, a snapshot has no such table.
 */
const HAS_HOST_TABLE_MARKER = 2 ** 52;

export function writeSnapshot(state: ReplicatedState): ByteWriter {
  const { format } = state;
  const writer = new ByteWriter();
  if (!state.hosts.isInInitialState) state.hosts.write(writer.number(HAS_HOST_TABLE_MARKER));
  writer.number(state.vms.highestUnregisteredEpoch);
  state.agentStarts.write(writer);
  state.vms.write(writer);
  // Unused sections at the end are omitted, as in the formats that did not have them yet.
  const hasDocuments = format.hasIdentity || !state.documents.wasNeverWritten;
  if (hasDocuments || !state.eraVoting.isInInitialState || !state.attestations.isEmpty) {
    state.eraVoting.write(writer);
    state.attestations.write(writer);
  }
  if (hasDocuments) state.documents.write(writer);
  if (!format.hasIdentity) return writer;
  state.upgrade.write(writer);
  state.histories.write(writer);
  if (format.hasPreviousEpochs) state.histories.writePreviousEpochs(writer);
  if (format.hasWantedStates) state.wantedVmStates.write(writer);
  if (format.hasLeases) state.leases.write(writer);
  if (format.hasHostLeases) state.hostLeases.write(writer);
  if (format.hasSuspensions) state.suspension.write(writer);
  if (format.hasEvents) {
    state.events.write(writer);
    state.eventRecorder.write(writer);
  }
  state.collections.write(writer);
  return writer;
}

/** Replaces every table of `state`. */
export function readSnapshot(state: ReplicatedState, bytes: Uint8Array): void {
  const reader = new ByteReader(bytes);
  const first = reader.number();
  if (first === HAS_HOST_TABLE_MARKER) state.hosts.read(reader);
  else state.hosts.resetToInitialVoters();
  state.vms.highestUnregisteredEpoch = first === HAS_HOST_TABLE_MARKER ? reader.number() : first;
  state.agentStarts.read(reader);
  state.vms.read(reader);
  if (reader.isWhole) {
    state.eraVoting.resetToInitialEra();
    state.attestations.forget(() => true);
  } else {
    state.eraVoting.read(reader);
    state.attestations.read(reader);
  }
  state.documents.read(reader);
  state.upgrade.read(reader);
  const { format } = state;
  state.histories.read(reader);
  state.histories.readPreviousEpochs(format.hasPreviousEpochs ? reader : null);
  state.wantedVmStates.read(format.hasWantedStates ? reader : null, format);
  state.leases.read(format.hasLeases ? reader : null);
  state.hostLeases.read(format.hasHostLeases ? reader : null);
  state.suspension.read(format.hasSuspensions ? reader : null);
  state.events.read(format.hasEvents ? reader : null);
  state.eventRecorder.read(format.hasEvents ? reader : null);
  state.collections.read(reader);
  assert(reader.isWhole, 'the digest of the snapshot was checked');
}
