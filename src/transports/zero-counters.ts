/** What a link or a transfer reports when the native engine has no figures for it. */
import { NO_RDMA_COUNTERS } from '../ports/rdma.ts';
import type {
  BulkLinkCounters,
  BulkPathStats,
  BulkSettingsChangeProgress,
  ByteCounters,
  PageSendCounters,
} from '../ports/transport.ts';

export const NO_LINK_COUNTERS: BulkLinkCounters = {
  streams: 0,
  wireBytesSent: 0,
  wireBytesReceived: 0,
  chunksSent: 0,
  chunksReinjected: 0,
  chunksWritten: 0,
  chunksDuplicate: 0,
  chunksCorrupt: 0,
  keyBits: 0,
  framesForged: 0,
  framesReplayed: 0,
  chunksReencrypted: 0,
  rdma: NO_RDMA_COUNTERS,
  stagingBytes: 0,
};

export const NO_TUNING_PROGRESS: BulkSettingsChangeProgress = {
  chunkBytes: 0,
  streams: 0,
  effectiveStreams: 0,
  effectiveUs: 0,
  stallUs: 0,
};

export const NO_PATH_STATS: BulkPathStats = {
  streams: 0,
  rttUs: 0,
  rttMinUs: 0,
  rttVarUs: 0,
  segmentsSent: 0,
  segmentsResent: 0,
  busyUs: 0,
  heldUs: 0,
  ackedBytes: 0,
  idlePulls: 0,
};

export const NO_SEND_COUNTERS: PageSendCounters = {
  zeroPages: 0,
  duplicatePages: 0,
  deltaPages: 0,
  compressedPages: 0,
  rawPages: 0,
  rawBytes: 0,
  wireBytes: 0,
  ackedBytes: 0,
  pendingPages: 0,
};

export const NO_BYTE_COUNTERS: ByteCounters = { localBytes: 0, ackedBytes: 0, wireBytes: 0 };
