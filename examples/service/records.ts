/** What the service keeps in the cluster. */
import type { Documents, DwcpNode } from 'dwcp';
import { z } from 'zod';

export interface Tenant {
  /** How many of its VMs may be on at once. */
  quota: number;
  /** How many VMs it has ever created. The next one is named after that. */
  created: number;
  /** The latest orders, with the VM that each got. Null is a refusal. */
  orders: { key: string; vm: string | null }[];
}

export interface Vm {
  /** Only the controller ends `stopping` and `deleting`, once the VM is off. */
  state: 'running' | 'stopping' | 'stopped' | 'deleting';
  memoryMib: number;
  host: string | null;
}

/** By tenant, the seconds that its VMs have run. */
export type Usage = Record<string, number>;

const ORDER = z.object({ key: z.string(), vm: z.string().nullable() });
const TENANT = z.object({ quota: z.int(), created: z.int(), orders: z.array(ORDER) });
const VM = z.object({
  state: z.enum(['running', 'stopping', 'stopped', 'deleting']),
  memoryMib: z.int(),
  host: z.string().nullable(),
});
export const USAGE: z.ZodType<Usage> = z.record(z.string(), z.number());

export function tenants(node: DwcpNode): Documents<Tenant> {
  return node.documents('tenants', { parse: TENANT.parse });
}

/** A VM's name is its tenant's and a number, such as `red-7`. */
export function vms(node: DwcpNode): Documents<Vm> {
  return node.documents('vms', { parse: VM.parse });
}

/** One document for each host. */
export function usage(node: DwcpNode): Documents<Usage> {
  return node.documents('usage', { parse: USAGE.parse });
}

export function tenantOf(vm: string): string {
  return vm.replace(/-\d+$/, '');
}

/** A tenant may be called `constructor`. */
export function secondsOf(totals: Usage, tenant: string): number {
  return Object.hasOwn(totals, tenant) ? Number(totals[tenant]) : 0;
}
