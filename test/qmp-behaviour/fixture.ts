/** What the suite needs from a QEMU, real or modelled. Each test gets a fixture of its own. */
import type { TestContext } from 'node:test';
import type { QemuProcess } from '../../src/ports/vmm/process.ts';

/** Every QEMU starts with `-S`. Its guest keeps writing to its RAM. */
export interface LaunchOptions {
  /** `-incoming defer`. */
  readonly isIncoming?: boolean;
  /** The RAM is a file that all such QEMUs of the fixture share. */
  readonly hasSharedRam?: boolean;
  /** The drive `vda` is an image that all such QEMUs of the fixture share. */
  readonly hasDisk?: boolean;
  readonly ignoresPowerButton?: boolean;
  /** `-no-shutdown`. */
  readonly outlivesShutdown?: boolean;
}

export interface Socket {
  write(bytes: Uint8Array): void;
  onData(listener: (bytes: Uint8Array) => void): void;
  close(): void;
}

export interface Fixture {
  /**
   * Resolves with a function that opens the port. Call it once for each agent that manages the
   * QEMU.
   */
  launch(options: LaunchOptions): Promise<() => QemuProcess>;
  /** A path for a socket that the fixture has not handed out before. */
  newPath(): string;
  listen(path: string, accept: (socket: Socket) => void): Promise<void>;
  connect(path: string): Socket;
  /** Lets time pass until `holds` returns true. Rejects after a minute. */
  until(holds: () => boolean, complaint: string): Promise<void>;
}

/** The fixture ends its processes when the test ends. */
export type OpenFixture = (t: TestContext) => Fixture;
