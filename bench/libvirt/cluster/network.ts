/** What joins the hosts of a lab. All of it is in network namespaces that end with the lab. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import type { WanProfile } from '../../../src/lab/wan/profiles.ts';
import { startWan, type Wan } from '../../../src/lab/wan/wan.ts';

/**
 * `switch`: each host has a bridge `br0` at 10.77.0.N; guests may use .100 to .199.
 * `loopback`: the hosts share one network, and no link can be cut.
 * A WAN profile: the second host is on one side of the WAN, and all others on the other.
 */
export type NetworkKind = 'switch' | 'loopback' | WanProfile;

export interface Network {
  readonly wan: Wan | null;
  /** The device that has a host's address, and the one by which its packets arrive. */
  readonly devices: { readonly routed: string; readonly wire: string };
  /** Hosts are numbered from 1. */
  address(number: number): string;
  /** The command prefix that gives a booting host its network namespace. */
  enter(number: number): readonly string[];
  plug(number: number, pid: number): void;
  unplug(number: number): void;
  /** Silently drops all packets between two hosts, or delivers them again. */
  setCut(one: number, other: number, isCut: boolean): Promise<void>;
  /** Limits a host's port on the switch, in each direction. 0 lifts the limit. */
  limit(number: number, bitsPerSec: number): void;
  stop(): Promise<void>;
}

/** Timers fire late on a virtual machine, so a smaller token bucket would not reach its rate. */
const BUCKET = 'burst 1mb latency 20ms';

export async function startNetwork(kind: NetworkKind): Promise<Network> {
  if (kind !== 'switch' && kind !== 'loopback') return acrossWan(await startWan({ profile: kind }));
  const holder = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; read _'], {
    stdio: ['pipe', 'pipe', 'inherit'],
    detached: true,
  });
  const ended = once(holder, 'exit');
  const [output] = await Promise.race([once(holder.stdout, 'data'), ended]);
  if (String(output) !== 'ready\n') throw new Error('cannot make a network namespace');
  const center = holder.pid as number;
  const stop = async (): Promise<void> => {
    holder.stdin.end();
    await ended;
  };
  return { wan: null, stop, ...(kind === 'switch' ? bySwitch(center) : byLoopback(center)) };
}

/** The IP packets that have crossed the WAN in both directions; 0 on another network. */
export async function wanBytes({ wan }: Network): Promise<number> {
  const stats = await wan?.stats();
  return stats === undefined ? 0 : stats.ab.bytes + stats.ba.bytes;
}

type Wiring = Omit<Network, 'wan' | 'stop'>;

function bySwitch(center: number): Wiring {
  ip(center, 'link add switch up type bridge');
  const pids = new Map<number, number>();
  const address = (number: number): string => `10.77.0.${number}`;
  const mac = (number: number): string => `02:77:00:00:00:${number.toString(16).padStart(2, '0')}`;
  return {
    devices: { routed: 'br0', wire: 'eth0' },
    address,
    enter: () => ['unshare', '--net'],
    plug(number, pid) {
      pids.set(number, pid);
      ip(center, `link add port${number} master switch up type veth peer eth0 netns ${pid}`);
      ip(
        pid,
        'link set lo up',
        `link add br0 address ${mac(number)} type bridge`,
        'link set eth0 master br0 up',
        `address add ${address(number)}/24 dev br0`,
        'link set br0 up',
        // No such router exists. virt-install and dwcp choose the interface of the default route.
        `route add default via ${address(254)}`,
      );
    },
    unplug(number) {
      try {
        if (pids.delete(number)) ip(center, `link delete port${number}`);
      } catch {
        // The host has shut down, and the port has gone with its namespace.
      }
    },
    async setCut(one, other, isCut) {
      // Frames to an address that nobody has are lost without an error, as on a cut cable.
      const aim = (from: number, to: number): void => {
        const pid = pids.get(from);
        const entry = `${address(to)} lladdr ${mac(isCut ? 255 : to)} nud permanent dev br0`;
        if (pid !== undefined) ip(pid, `neighbour replace ${entry}`);
      };
      aim(one, other);
      aim(other, one);
    },
    limit(number, bitsPerSec) {
      const pid = pids.get(number);
      if (pid === undefined) throw new Error(`host ${number} is off`);
      const queue = bitsPerSec > 0 ? `tbf rate ${bitsPerSec}bit ${BUCKET}` : 'noqueue';
      runBatch('tc', pid, [`qdisc replace dev eth0 root ${queue}`]);
      runBatch('tc', center, [`qdisc replace dev port${number} root ${queue}`]);
    },
  };
}

function byLoopback(center: number): Wiring {
  ip(center, 'link set lo up');
  return {
    devices: { routed: 'lo', wire: 'lo' },
    address: (number) => `127.0.3.${number}`,
    enter: () => ['nsenter', `--net=/proc/${center}/ns/net`, '--'],
    plug() {},
    unplug() {},
    setCut: () => Promise.reject(new Error('loopback cannot be cut: use the network "switch"')),
    limit: refuseLimit,
  };
}

function acrossWan(wan: Wan): Network {
  const side = (number: number): 'a' | 'b' => (number === 2 ? 'b' : 'a');
  return {
    wan,
    devices: { routed: 'wan', wire: 'wan' },
    address: (number) => wan.addresses[side(number)],
    enter: (number) => wan.enter[side(number)],
    plug() {},
    unplug() {},
    async setCut(one, other, cut) {
      if (side(one) === side(other)) throw new Error('only the WAN can be cut');
      await wan.set({ cut });
    },
    limit: refuseLimit,
    stop: () => wan.stop(),
  };
}

function refuseLimit(): never {
  throw new Error('only the ports of the network "switch" can be limited');
}

function ip(pid: number, ...commands: readonly string[]): void {
  runBatch('ip', pid, commands);
}

function runBatch(program: 'ip' | 'tc', pid: number, commands: readonly string[]): void {
  const args = [`--net=/proc/${pid}/ns/net`, program, '-batch', '-'];
  execFileSync('nsenter', args, { input: `${commands.join('\n')}\n`, stdio: 'pipe' });
}
