/** Whether this machine has an RDMA device that tests may use, and at which address. */
import { rdmaPorts } from '../../src/native.ts';

const usable = rdmaPorts().ports.filter(({ state }) => state === 'active');

/** The device's IPv4 address, or null if there is none. */
export const RDMA_ADDRESS: string | null =
  usable.flatMap(({ addresses }) => addresses).find((address) => address.includes('.')) ?? null;

/** For `skip` of a test: false, or which capability is missing. */
export const NO_RDMA: string | false =
  RDMA_ADDRESS === null ? `needs an RDMA device: ${rdmaPorts().why || 'none is active'}` : false;

/** Generous, because the lab's guest is emulated and this machine may be busy. */
export const TIMEOUT_MS = 60_000;

/** The start of a command that may pin only so much, even as root. */
export function withMemlock(limitBytes: number): readonly string[] {
  return ['prlimit', `--memlock=${limitBytes}`, 'setpriv', '--bounding-set=-ipc_lock'];
}
