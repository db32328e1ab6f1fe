/** The NUMA nodes on which a VM's own writes would place its memory. */
import { HOST_FILES, type HostFiles } from '../../system/host-files.ts';

const NODE_DIRECTORY = '/sys/devices/system/node';
/** With `debug-threads=on`, which libvirt passes. */
const VCPU_THREAD_NAME = /^Name:\s+(?:ALL )?CPU/m;

/**
 * Those that its vCPUs may allocate from, and among them the ones that they run on. Empty if that is
 * all nodes, or cannot be told.
 */
export function numaNodesOf(pid: number, host: HostFiles = HOST_FILES): readonly number[] {
  const online = parseList(host.readText(`${NODE_DIRECTORY}/online`));
  if (online.length < 2) return [];
  const statuses = vcpuStatusesOf(pid, host);
  const allowed = (key: string): ReadonlySet<number> =>
    new Set(statuses.flatMap((status) => parseList(valueIn(status, key))));
  const [cpus, mems] = [allowed('Cpus_allowed_list'), allowed('Mems_allowed_list')];
  const usable = online.filter((node) => mems.has(node));
  const near = usable.filter((node) =>
    parseList(host.readText(`${NODE_DIRECTORY}/node${node}/cpulist`)).some((cpu) => cpus.has(cpu)),
  );
  const nodes = near.length > 0 ? near : usable;
  return nodes.length < online.length ? nodes : [];
}

/** The main thread stands for vCPUs that have no names. */
function vcpuStatusesOf(pid: number, host: HostFiles): readonly string[] {
  const statusOf = (thread: string): string =>
    host.readText(`/proc/${pid}/task/${thread}/status`) ?? '';
  const all = host.listDirectory(`/proc/${pid}/task`).map(statusOf);
  const vcpus = all.filter((status) => VCPU_THREAD_NAME.test(status));
  return vcpus.length > 0 ? vcpus : [statusOf(`${pid}`)];
}

function valueIn(status: string, key: string): string | null {
  return new RegExp(`^${key}:\\s+(\\S+)`, 'm').exec(status)?.[1] ?? null;
}

/** The kernel's notation, such as `0-3,8`. */
function parseList(text: string | null): readonly number[] {
  return [...(text ?? '').matchAll(/(\d+)(?:-(\d+))?/g)].flatMap(([, first, last = first]) =>
    Array.from({ length: Number(last) - Number(first) + 1 }, (_, at) => Number(first) + at),
  );
}
