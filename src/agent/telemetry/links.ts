/** Metrics about the link to each peer. */
import type { Registry } from 'prom-client';
import type { DwcpNode } from '../../api/node.ts';
import type { PeerStatus } from '../../api.ts';
import { counter, gauge } from './scraped.ts';

export function addLinkSeries(registry: Registry, node: DwcpNode): void {
  const addPeerGauge = (name: string, help: string, value: (peer: PeerStatus) => number) =>
    gauge(registry, name, help, ['peer'], (series) => {
      for (const peer of node.peers()) series.set({ peer: peer.id }, value(peer));
    });
  const addPeerCounter = (name: string, help: string, total: (peer: PeerStatus) => number) =>
    counter(registry, name, help, ['peer'], (series) => {
      for (const peer of node.peers()) series.inc({ peer: peer.id }, total(peer));
    });
  addPeerGauge('dwcp_link_connected', '1 while the link is up.', (peer) =>
    peer.connected ? 1 : 0,
  );
  addPeerGauge('dwcp_link_streams', 'Bulk streams of the link.', (peer) => peer.streams);
  addPeerCounter('dwcp_link_sent_bytes_total', 'Bytes sent.', (peer) => peer.wireBytesSent);
  addPeerCounter(
    'dwcp_link_received_bytes_total',
    'Bytes received.',
    (peer) => peer.wireBytesReceived,
  );
  addPeerCounter(
    'dwcp_link_reinjected_chunks_total',
    'Chunks sent again.',
    (peer) => peer.chunksReinjected,
  );
  addPeerCounter(
    'dwcp_link_corrupt_chunks_total',
    'Chunks that arrived damaged.',
    (peer) => peer.chunksCorrupt,
  );
  addPeerCounter(
    'dwcp_link_forged_frames_total',
    'Frames that failed authentication.',
    (peer) => peer.framesForged,
  );
  addPeerCounter(
    'dwcp_link_replayed_frames_total',
    'Frames rejected as replays.',
    (peer) => peer.framesReplayed,
  );
  gauge(
    registry,
    'dwcp_link_encryption',
    '1 for the cipher in use; off on a trusted network.',
    ['peer', 'cipher'],
    (series) => {
      for (const { id, encryption } of node.peers()) {
        if (encryption !== null) series.set({ peer: id, cipher: encryption }, 1);
      }
    },
  );
  addPeerGauge(
    'dwcp_link_rdma_streams',
    'Bulk streams that use RDMA.',
    (peer) => peer.rdma.streams,
  );
  addPeerCounter(
    'dwcp_link_rdma_fallbacks_total',
    'Fallbacks from RDMA to TCP.',
    (peer) => peer.rdma.fallbacks,
  );
  addPeerCounter(
    'dwcp_link_rdma_bytes_total',
    'Bytes written to RDMA ring buffers.',
    (peer) => peer.rdma.writtenBytes,
  );
  addPeerCounter(
    'dwcp_link_rdma_direct_bytes_total',
    'Bytes written by zero-copy RDMA.',
    (peer) => peer.rdma.directBytes,
  );
  addPeerCounter(
    'dwcp_link_rdma_paths_held_total',
    'Queue pairs that failed during zero-copy writes.',
    (peer) => peer.rdma.pathsHeld,
  );
  addPeerCounter(
    'dwcp_link_rdma_work_requests_total',
    'RDMA work requests posted.',
    (peer) => peer.rdma.workRequests,
  );
  addPeerCounter(
    'dwcp_link_rdma_doorbells_total',
    'RDMA doorbells rung.',
    (peer) => peer.rdma.doorbells,
  );
  addPeerCounter(
    'dwcp_link_rdma_completions_total',
    'RDMA completions received.',
    (peer) => peer.rdma.completions,
  );
  addPeerGauge(
    'dwcp_link_max_bandwidth_bytes_per_second',
    'Bandwidth limit; 0 is unlimited.',
    (peer) => peer.maxBandwidth,
  );
  gauge(
    registry,
    'dwcp_link_problem',
    '1 for the error code of a link that is down, or has no data connection.',
    ['peer', 'code'],
    (series) => {
      for (const peer of node.peers()) {
        if (peer.problem !== null) series.set({ peer: peer.id, code: peer.problem.code }, 1);
      }
    },
  );
  gauge(registry, 'dwcp_link_mode', '1 for the mode in use.', ['peer', 'mode'], (series) => {
    for (const peer of node.peers()) series.set({ peer: peer.id, mode: peer.mode }, 1);
  });
  gauge(
    registry,
    'dwcp_link_mode_pinned',
    '1 if an operator pinned the mode.',
    ['peer'],
    (series) => {
      for (const { id, modePolicy } of node.peers()) {
        series.set({ peer: id }, modePolicy === 'auto' ? 0 : 1);
      }
    },
  );
}
