/** The part of `dwcp vm list` about libvirt's domains that are no VMs of the cluster. */
import type { AdminClient } from '../agent/admin-client.ts';
import type { UnmanagedDomain } from '../ports/domains.ts';
import { type ConnectionOptions, withAgent } from './agent-connection.ts';
import { formatTable, type JsonOption, printResult } from './output.ts';

export async function listUnmanagedDomains(options: ConnectionOptions): Promise<void> {
  const domains = await withAgent(options, fetchUnmanagedDomains);
  printResult(options, domains, formatUnmanagedDomains(domains));
}

/** The lines that end a list of VMs. Its JSON has only VMs, as programs expect. */
export async function unmanagedDomainLines(
  client: AdminClient,
  { json }: JsonOption,
): Promise<readonly string[]> {
  if (json) return [];
  const domains = await fetchUnmanagedDomains(client);
  return domains.length === 0 ? [] : ['', formatUnmanagedDomains(domains)];
}

async function fetchUnmanagedDomains(client: AdminClient): Promise<readonly UnmanagedDomain[]> {
  return JSON.parse((await client.call('listReportedDomains', {})).json);
}

function formatUnmanagedDomains(domains: readonly UnmanagedDomain[]): string {
  const rows = domains.map(({ name, state, isLeftover, host, reason }) => [
    name,
    `${state}, ${isLeftover ? 'left behind' : 'unmanaged'}`,
    host,
    reason,
  ]);
  return formatTable(['DOMAIN', 'STATE', 'HOST', 'WHY'], rows);
}
