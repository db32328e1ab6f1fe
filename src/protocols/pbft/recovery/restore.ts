/**
 * Restores a replica's state from disk after a restart, and resends votes that may not have
 * arrived.
 */

import { broadcastStatement } from '../broadcast.ts';
import { certificateSignatureChecks } from '../certificate.ts';
import type { PbftState } from '../state.ts';
import { decodeStatement } from '../statement.ts';
import type { PbftRecord } from '../types.ts';
import { enterView, reproposeCarriedOverBatches } from '../views/new-view.ts';
import { sendViewChange } from '../views/view-change.ts';
import { chunksOf } from './checkpoint.ts';

export function restoreFromRecords(state: PbftState, records: readonly PbftRecord[]): void {
  for (const record of records) replayRecord(state, record);
  const lastSequence = state.slots.list().at(-1)?.[0] ?? 0;
  state.nextSequence = Math.max(lastSequence + 1, state.lowWatermark + 1, state.nextSequence);
}

function replayRecord(state: PbftState, record: PbftRecord): void {
  switch (record.type) {
    case 'stable': {
      const { certificate, state: bytes } = record;
      if (certificate === null) return;
      const chunks = chunksOf(bytes, state.limits.chunkBytes).map(state.digest);
      state.machine.restore(bytes);
      state.lastExecutedSequence = certificate.vote.sequence;
      state.stableCheckpoint = { certificate, state: bytes, chunks };
      return;
    }
    case 'batch': {
      const digest = state.digest(record.bytes);
      state.batches.set(digest, record.bytes);
      state.persistedBatchDigests.add(digest);
      return;
    }
    case 'accepted': {
      const { vote, signature } = record;
      state.slotAt(vote.sequence).accepted = { vote, signature };
      return;
    }
    case 'prepared': {
      const { certificate } = record;
      const { vote } = certificate;
      state.slotAt(vote.sequence).prepared = certificate;
      for (const signed of certificateSignatureChecks(
        state.validationParameters,
        certificate,
        'prepare',
      )) {
        state.lastStatements.record(signed.member, { type: 'prepare', vote }, signed);
      }
      return;
    }
    case 'closed':
      state.view = record.view;
      state.isViewActive = false;
      return;
    case 'entered': {
      const body = decodeStatement(
        state.validationParameters.domain,
        record.newView.statement,
      )?.body;
      if (body?.type === 'newView') enterView(state, body.view, body.viewChanges, record.newView);
    }
  }
}

export function resendStatements(state: PbftState): void {
  if (!state.isViewActive) return sendViewChange(state);
  for (const [, { accepted, prepared }] of state.slots.list()) {
    if (accepted?.vote.view !== state.view) continue;
    const { vote, signature } = accepted;
    if (state.isPrimary) {
      broadcastStatement(
        state,
        { type: 'prePrepare', vote },
        { batch: state.batches.get(vote.digest) ?? null },
      );
    } else broadcastStatement(state, { type: 'prepare', vote }, { proposalSignature: signature });
    if (prepared?.vote.view === state.view) broadcastStatement(state, { type: 'commit', vote });
  }
  reproposeCarriedOverBatches(state);
}
