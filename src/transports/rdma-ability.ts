/** Whether this host could carry memory by RDMA. */
import { rdmaPorts } from '../native.ts';

/** The reason why RDMA is unavailable, or null when a port is ready. */
export function rdmaUnavailableReason(): string | null {
  const { ports, why } = rdmaPorts();
  if (ports.length === 0) return why;
  if (ports.some(({ state, addresses }) => state === 'active' && addresses.length > 0)) return null;
  const portDescriptions = ports.map(({ device, port, state, addresses }) => {
    return `${device} port ${port} is ${state}${addresses.length === 0 ? ', without an address' : ''}`;
  });
  return `no RDMA device of this machine is ready: ${portDescriptions.join('; ')}`;
}

/** The first IPv4 address of an active RDMA port, or null. */
export function rdmaAddress(): string | null {
  const activePorts = rdmaPorts().ports.filter(({ state }) => state === 'active');
  return (
    activePorts.flatMap(({ addresses }) => addresses).find((address) => address.includes('.')) ??
    null
  );
}
