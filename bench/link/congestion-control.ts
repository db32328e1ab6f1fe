/**
 * The congestion control of datacenter mode, used for iperf3 and the landing peer too. The benchmark reads the
 * algorithm back from the kernel, so a silent fallback cannot skew a figure.
 */
import { readFileSync } from 'node:fs';
import type { CongestionControl } from '../../src/ports/transport.ts';

const ALLOWED = '/proc/sys/net/ipv4/tcp_allowed_congestion_control';

/** A user other than root can set only the allowed algorithms, which always include reno. */
export const CONGESTION_CONTROL: CongestionControl = chooseCongestionControl();

function chooseCongestionControl(): CongestionControl {
  if (process.getuid?.() === 0) return 'cubic';
  return readFileSync(ALLOWED, 'utf8').trim().split(/\s+/).includes('cubic') ? 'cubic' : 'reno';
}
