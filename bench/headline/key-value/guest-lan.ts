/**
 * The LAN of a VM that migrates between the two hosts of a WAN. Each host has a bridge with a TAP
 * device for QEMU, and both connect to a bridge on a third host, where the guest's client runs.
 * This is not the measured link. Like real switches, the bridges learn the VM's new location from
 * the frames that the guest and QEMU send after the migration.
 */
import { withCleanUp } from '../../../src/lab/interruption.ts';
import type { Wan } from '../../../src/lab/wan/wan.ts';
import { ip } from '../../migration/namespaces.ts';

export interface GuestLan {
  /** A command prefix that runs the command on the client's host. */
  readonly enterClient: readonly string[];
}

/** The same on both hosts, so that both QEMUs have the same command line. */
export const GUEST_TAP = 'guest0';
export const GUEST_ADDRESS = '10.214.0.2';
export const GUEST_PORT = 6000;
export const GUEST_MAC = '52:54:00:0d:5c:70';
const CLIENT_ADDRESS = '10.214.0.1/24';

/**
 * Runs `work` and always removes the client's namespace. The other devices go away with the WAN's
 * namespaces.
 */
export async function withGuestLan<T>(
  wan: Pick<Wan, 'a' | 'b'>,
  work: (lan: GuestLan) => Promise<T>,
): Promise<T> {
  const client = `dwcp-client-${process.pid}`;
  const remove = (): void => {
    try {
      ip('netns', 'delete', client);
    } catch {
      // The namespace was never made.
    }
  };
  return await withCleanUp(remove, async () => {
    ip('netns', 'add', client);
    ip('-n', client, 'link', 'set', 'lo', 'up');
    bridge(client, 'lan');
    ip('-n', client, 'address', 'add', CLIENT_ADDRESS, 'dev', 'lan');
    for (const [port, host] of [
      ['to-a', wan.a],
      ['to-b', wan.b],
    ] as const) {
      bridge(host, 'lan');
      const peer = ['peer', 'name', 'uplink', 'netns', host];
      ip('-n', client, 'link', 'add', port, 'type', 'veth', ...peer);
      join(client, port);
      join(host, 'uplink');
      ip('-n', host, 'tuntap', 'add', GUEST_TAP, 'mode', 'tap');
      join(host, GUEST_TAP);
    }
    return await work({ enterClient: ['nsenter', `--net=/run/netns/${client}`, '--'] });
  });
}

/** Creates a bridge without STP, so that its ports forward at once. */
function bridge(host: string, name: string): void {
  ip('-n', host, 'link', 'add', name, 'type', 'bridge', 'stp_state', '0');
  ip('-n', host, 'link', 'set', name, 'up');
}

function join(host: string, port: string): void {
  ip('-n', host, 'link', 'set', 'dev', port, 'master', 'lan');
  ip('-n', host, 'link', 'set', 'dev', port, 'up');
}
