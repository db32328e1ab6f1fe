/** The QMP suite on a real QEMU, with a firmware guest under TCG. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket as NetSocket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, type TestContext } from 'node:test';
import { RealQemuProcess } from '../../src/hypervisors/qemu/process.ts';
import { launchQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import type { QemuProcess } from '../../src/ports/vmm/process.ts';
import { readToEndAfterBrokenPipe } from '../../src/util/read-to-end.ts';
import { kill } from '../hypervisors/kill.ts';
import { until } from '../util/until.ts';
import type { Fixture, LaunchOptions, Socket } from './fixture.ts';
import { qmpBehaviour } from './suite.ts';

const binary = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;
const root = mkdtempSync(join(tmpdir(), 'dwcp-qmp-'));
after(() => rmSync(root, { recursive: true, force: true }));
const OBEYING = assemble('obeying');
const IGNORING = assemble('ignoring', 'IGNORES_BUTTON=1');

function assemble(name: string, ...symbols: readonly string[]): string {
  const path = join(root, name);
  execFileSync('node', ['scripts/guests/counter.mjs', path, 'button', ...symbols]);
  return path;
}

class RealFixture implements Fixture {
  readonly until = async (holds: () => boolean, what: string): Promise<void> => {
    await until(holds, what);
  };
  readonly #t: TestContext;
  readonly #directory = mkdtempSync(join(root, 'test-'));
  #paths = 0;

  constructor(t: TestContext) {
    this.#t = t;
    writeFileSync(join(this.#directory, 'disk'), new Uint8Array(65_536));
  }

  async launch(options: LaunchOptions): Promise<() => QemuProcess> {
    const runDirectory = this.newPath();
    const { process, qmpPath } = await launchQemu(binary, this.#arguments(options), runDirectory);
    this.#t.after(() => kill(process));
    const reference = { kind: 'qemu', name: 'vm', ...process, socketPath: qmpPath } as const;
    return () => new RealQemuProcess(reference, runDirectory, null);
  }

  newPath(): string {
    this.#paths += 1;
    return join(this.#directory, String(this.#paths));
  }

  async listen(path: string, accept: (socket: Socket) => void): Promise<void> {
    const server = createServer((socket) => accept(this.#socketOver(socket)));
    this.#t.after(() => void server.close());
    await once(server.listen(path), 'listening');
  }

  connect(path: string): Socket {
    return this.#socketOver(connect(path));
  }

  #arguments(options: LaunchOptions): readonly string[] {
    const backend = options.hasSharedRam
      ? `memory-backend-file,mem-path=${this.#directory}/ram,share=on`
      : 'memory-backend-ram';
    const drive = `if=none,id=vda,format=raw,file=${this.#directory}/disk`;
    return [
      ...['-machine', 'pc,accel=tcg,memory-backend=ram', '-object', `${backend},id=ram,size=16M`],
      ...['-nodefaults', '-display', 'none', '-S'],
      ...['-bios', options.ignoresPowerButton ? IGNORING : OBEYING],
      ...(options.hasDisk ? ['-drive', drive, '-device', 'virtio-blk-pci,drive=vda'] : []),
      ...(options.isIncoming ? ['-incoming', 'defer'] : []),
      ...(options.outlivesShutdown ? ['-no-shutdown'] : []),
    ];
  }

  #socketOver(socket: NetSocket): Socket {
    // The QEMU at the other end may have exited. The tests detect that from QEMU itself.
    readToEndAfterBrokenPipe(socket).on('error', () => {});
    this.#t.after(() => void socket.destroy());
    return {
      write: (bytes) => socket.write(bytes),
      onData: (listener) => socket.on('data', listener),
      close: () => socket.destroy(),
    };
  }
}

qmpBehaviour((t) => new RealFixture(t));
