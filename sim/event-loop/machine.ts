/** What `node:os` and `process` say of a simulated machine. No figure of the real one gets through. */
import type { NetworkInterfaceInfo } from 'node:os';
import { LOOPBACK_ADDRESS, TEST_ADDRESS } from '../sockets/addresses.ts';
import type { Substitutes } from '../tripwires/check.ts';
import type { SimHost } from '../world/world.ts';
import type { SimProcess } from './process.ts';

const CPU_COUNT = 8;
export const DEFAULT_MEMORY_BYTES: number = 64 * 2 ** 30;
const PROCESS_BYTES = 64 * 2 ** 20;
const TEST_MEMORY = { totalBytes: DEFAULT_MEMORY_BYTES, freeBytes: DEFAULT_MEMORY_BYTES };

export type MemoryOfHost = (host: SimHost) => typeof TEST_MEMORY;

export function machineSubstitutes(current: () => SimProcess, memoryOf: MemoryOfHost): Substitutes {
  const memory = () => {
    const { host } = current();
    return host ? memoryOf(host) : TEST_MEMORY;
  };
  const name = (): string => current().host?.name ?? TEST_ADDRESS;
  const cpu = () => ({
    model: 'simulated',
    speed: 3_000,
    times: { user: 0, nice: 0, sys: 0, idle: 0, irq: 0 },
  });
  return {
    'node:os.hostname': name,
    'node:os.networkInterfaces': () => ({
      lo: [networkInterface(LOOPBACK_ADDRESS, true)],
      eth0: [networkInterface(name(), false)],
    }),
    'node:os.cpus': () => Array.from({ length: CPU_COUNT }, cpu),
    'node:os.availableParallelism': () => CPU_COUNT,
    'node:os.loadavg': () => [0, 0, 0],
    'node:os.uptime': () => current().clock.nowUs() / 1_000_000,
    'node:os.totalmem': () => memory().totalBytes,
    'node:os.freemem': () => memory().freeBytes,
    'node:os.release': () => '6.12.0',
    'node:os.version': () => '#1 SMP',
    'process.availableMemory': () => memory().freeBytes,
    'process.constrainedMemory': () => 0,
    'process.cpuUsage': () => ({ user: 0, system: 0 }),
    'process.memoryUsage.rss': () => PROCESS_BYTES,
    'process.memoryUsage': () => ({
      rss: PROCESS_BYTES,
      heapTotal: PROCESS_BYTES / 2,
      heapUsed: PROCESS_BYTES / 4,
      external: 0,
      arrayBuffers: 0,
    }),
  };
}

function networkInterface(address: string, internal: boolean): NetworkInterfaceInfo {
  const mac = '00:00:00:00:00:00';
  return { address, internal, family: 'IPv4', netmask: '255.0.0.0', mac, cidr: null };
}
