/**
 * The kind of network path to a peer. A mode tunes streams, congestion control, chunks, codecs and
 * time-outs. Trust and encryption never depend on the mode.
 */
export type LinkMode = 'datacenter' | 'hybrid' | 'internet';

/** The modes, from the lowest latency and highest bandwidth to the opposite. */
export const LINK_MODES: readonly LinkMode[] = ['datacenter', 'hybrid', 'internet'];
