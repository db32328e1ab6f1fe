/** Socket and tap calls that Node lacks; see `native/binding/socket_binding.cc`. */
import { untypedAddon } from './addon.ts';

export interface SocketAddon {
  /** Sends one byte over a Unix socket, with a copy of `fd` attached. False if that failed. */
  sendDescriptor(socket: number, byte: number, fd: number): boolean;
  /** Sends to a Unix datagram socket, and returns whether that worked. */
  sendDatagram(path: string, text: string): boolean;
  /** Returns whether the kernel accepted that algorithm for the TCP socket. */
  setCongestionControl(socket: number, name: string): boolean;
  /** Makes a descriptor of `/dev/net/tun` a queue of a tap, and returns the tap's name. Throws on failure. */
  attachTap(fd: number, name: string, isMultiqueue: boolean, hasVnetHeader: boolean): string;
}

export const sockets = untypedAddon as SocketAddon;
