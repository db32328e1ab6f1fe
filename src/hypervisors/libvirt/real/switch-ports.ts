/**
 * Open vSwitch port data. libvirt carries it from Perform to Finish, within the downtime. dwcp passes
 * nothing between those calls, and sets the data as soon as the destination has the ports.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { promisify } from 'node:util';
import type { SwitchPorts } from '../../../ports/libvirt/host.ts';
import { completeFromPromise } from '../../../util/promised.ts';

interface OvsPort {
  readonly name: string;
  readonly mac: string;
  readonly data: string | undefined;
}

type OvsInterfaceRow = readonly [name: string, ids: readonly ['map', readonly [string, string][]]];

export function realSwitchPorts(root: string): SwitchPorts {
  const database = `${root}/run/openvswitch/db.sock`;
  const vsctl = (...args: string[]): Promise<{ readonly stdout: string }> =>
    promisify(execFile)('ovs-vsctl', [
      `--db=unix:${database}`,
      '--timeout=5',
      '--no-wait',
      ...args,
    ]);
  const portsOf = async (uuid: string): Promise<readonly OvsPort[]> => {
    if (!existsSync(database)) return [];
    const query = ['find', 'Interface', `external_ids:vm-id="${uuid}"`];
    const { stdout } = await vsctl('--format=json', '--columns=name,external_ids', ...query);
    return (JSON.parse(stdout).data as readonly OvsInterfaceRow[]).map(([name, [, pairs]]) => {
      const ids = new Map(pairs);
      return { name, mac: ids.get('attached-mac') ?? '', data: ids.get('PortData') };
    });
  };
  return {
    read: (uuid, done) =>
      completeFromPromise(async () => {
        const ports = await portsOf(uuid);
        return Object.fromEntries(ports.flatMap(({ mac, data }) => (data ? [[mac, data]] : [])));
      }, done),
    write: (uuid, data, done) =>
      completeFromPromise(async () => {
        for (const { name, mac } of await portsOf(uuid)) {
          if (data[mac])
            await vsctl(
              'set',
              'Interface',
              name,
              `external_ids:PortData=${JSON.stringify(data[mac])}`,
            );
        }
      }, done),
  };
}
