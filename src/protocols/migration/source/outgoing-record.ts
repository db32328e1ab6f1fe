/**
 * The record from which a restarted agent continues pre-copy. The migration does not wait for its
 * writes: without the record it merely ends with this agent.
 */
import { recordKey, survivesAgentRestart } from '../types.ts';
import type { SourceState } from './state.ts';

export function recordOutgoingMigration(state: SourceState): void {
  if (!survivesAgentRestart(state.options.parameters) || state.hasOutgoingRecord) return;
  state.hasOutgoingRecord = true;
  persistOutgoingRecord(state);
}

export function onBandwidthLimitChanged(state: SourceState, bytesPerSec: number): void {
  state.bandwidthOverrideBytesPerSec = bytesPerSec;
  if (state.hasOutgoingRecord) persistOutgoingRecord(state);
}

export function deleteOutgoingRecord(state: SourceState): void {
  if (!state.hasOutgoingRecord) return;
  state.hasOutgoingRecord = false;
  state.emit({ type: 'forget', token: 'forgetOutgoing', key: outgoingRecordKey(state) });
}

function persistOutgoingRecord(state: SourceState): void {
  const { parameters, to, reference, asked } = state.options;
  const maxBandwidth = state.bandwidthOverrideBytesPerSec;
  const limit = maxBandwidth === null ? {} : { maxBandwidth };
  state.emit({
    type: 'persist',
    token: 'outgoing',
    key: outgoingRecordKey(state),
    record: {
      kind: 'outgoing',
      value: { reference, to, parameters, asked: { to, ...asked, ...limit } },
    },
  });
}

function outgoingRecordKey(state: SourceState): string {
  return recordKey('outgoing', state.options.parameters.migrationId);
}
