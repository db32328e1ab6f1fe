/** What the suite needs from two libvirt hosts, real or modelled. */
import type { LibvirtConnection } from '../../src/ports/libvirt/daemon.ts';

export interface Host {
  /** Connects as an agent would. */
  connect(): Promise<LibvirtConnection>;
  /** Kills libvirtd, and resolves once a new one answers. */
  restartDaemon(): Promise<void>;
  hasQemu(name: string): boolean;
  signalQemu(name: string, signal: 'SIGSTOP' | 'SIGCONT' | 'SIGKILL'): void;
  killKeepers(): Promise<unknown>;
}

/** Carries QEMU's stream from the source's socket to the destination's, at the same path. */
export interface Stream {
  readonly path: string;
  /** Drops what the destination answers, so that the source never hears that it has loaded. */
  dropAnswers(): void;
  cut(): void;
}

export interface Fixture {
  readonly source: Host;
  readonly destination: Host;
  /** The XML of a small domain without disks. */
  xml(name: string): Promise<string>;
  openStream(): Promise<Stream>;
  /** Lets time pass until `holds` returns true. Rejects after a minute. */
  until(holds: () => boolean, complaint: string): Promise<void>;
  /** Lets enough time pass for libvirtd to do whatever it would do by itself. */
  settle(): Promise<void>;
}
