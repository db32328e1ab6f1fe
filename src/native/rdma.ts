/** This machine's RDMA devices, as the libraries of rdma-core see them. */
import { untypedAddon } from './addon.ts';

export interface RdmaPort {
  readonly device: string;
  readonly port: number;
  readonly state: string;
  /** The addresses of the underlying network interface, which peers connect to. */
  readonly addresses: readonly string[];
}

export interface RdmaPorts {
  readonly ports: readonly RdmaPort[];
  /** Why `ports` is empty, if it is. */
  readonly why: string;
}

export interface RdmaAddon {
  rdmaPorts(): RdmaPorts;
}

const addon = untypedAddon as RdmaAddon;

export function rdmaPorts(): RdmaPorts {
  return addon.rdmaPorts();
}
