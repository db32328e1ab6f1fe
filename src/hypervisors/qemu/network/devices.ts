/** Opens the descriptors of taps, macvtaps and vhost-net, which QEMU then inherits. */
import { randomBytes } from 'node:crypto';
import { closeSync, openSync, rmSync } from 'node:fs';
import { sockets } from '../../../native/sockets.ts';
import { type IpLink, queryIprouteJson, runProgram } from '../../vmm/host/iproute.ts';
import { charDeviceNumberAt, macvtapDeviceNumber } from './open-interfaces.ts';

export interface TapRequest {
  /** The kernel replaces `%d` with a free number. */
  readonly name: string;
  readonly queues: number;
  readonly isMultiqueue: boolean;
  readonly hasVnetHeader: boolean;
}

export interface OpenedTapQueues {
  readonly name: string;
  readonly queues: readonly number[];
}

/** The descriptors that this process holds until QEMU has its own. Methods throw plain errors. */
export class TapDeviceOpener {
  readonly #openFds: number[] = [];

  /** Creates the tap unless it exists. A tap created here vanishes with its last descriptor. */
  tap(request: TapRequest): OpenedTapQueues {
    const queues = this.#openQueueFds('/dev/net/tun', request.queues);
    let { name } = request;
    for (const fd of queues) {
      name = sockets.attachTap(fd, name, request.isMultiqueue, request.hasVnetHeader);
    }
    return { name, queues };
  }

  async openMacvtap(name: string, count: number): Promise<OpenedTapQueues> {
    const [{ ifindex } = { ifindex: 0 }] = await queryIprouteJson<IpLink>(
      'ip',
      'link',
      'show',
      'dev',
      name,
    );
    const device = macvtapDeviceNumber(name, ifindex);
    if (device === '') throw new Error(`/sys/class/net does not show the macvtap ${name}`);
    const defaultPath = `/dev/tap${ifindex}`;
    if ((await charDeviceNumberAt(defaultPath)) === device)
      return { name, queues: this.#openQueueFds(defaultPath, count) };
    // Interface indexes repeat between network namespaces, so that node may be another macvtap's.
    const privateDevicePath = `/dev/dwcp-tap-${randomBytes(4).toString('hex')}`;
    try {
      await runProgram({
        argv: ['mknod', '-m', '600', privateDevicePath, 'c', ...device.split(':')],
      });
      return { name, queues: this.#openQueueFds(privateDevicePath, count) };
    } finally {
      rmSync(privateDevicePath, { force: true });
    }
  }

  /** Empty if this host has no vhost-net. QEMU then reports that itself. */
  vhost(count: number): readonly number[] {
    try {
      return this.#openQueueFds('/dev/vhost-net', count);
    } catch {
      return [];
    }
  }

  /** Idempotent. */
  close(): void {
    for (const fd of this.#openFds.splice(0)) closeSync(fd);
  }

  #openQueueFds(path: string, count: number): readonly number[] {
    return Array.from({ length: count }, () => {
      const fd = openSync(path, 'r+');
      this.#openFds.push(fd);
      return fd;
    });
  }
}
