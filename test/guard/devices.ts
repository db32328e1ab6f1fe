/** Loop devices, whose backing files show what another host would read. */
import { execFileSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readFileSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { cgroupMountPoint } from '../../src/hypervisors/process/control-group.ts';
import type { GuestReference } from '../../src/ports/hypervisor/guest.ts';
import { moveToNewCgroup } from './vms.ts';

const BLKIO = '/sys/fs/cgroup/blkio';

export class LoopDevice {
  readonly path: string;
  readonly #t: TestContext;
  readonly #file: string;

  constructor(t: TestContext, directory: string) {
    this.#t = t;
    this.#file = join(directory, 'device');
    writeFileSync(this.#file, '');
    truncateSync(this.#file, 8 * 2 ** 20);
    this.path = execFileSync('losetup', ['--find', '--show', this.#file]).toString().trim();
    // It goes with its last user, even if the test is killed.
    const user = openSync(this.path, 'r');
    execFileSync('losetup', ['--detach', this.path]);
    t.after(() => closeSync(user));
  }

  has(byte: number): boolean {
    return readFileSync(this.#file).includes(Buffer.alloc(4096, byte));
  }

  /** Whether the VM has submitted a write, which may not have landed. */
  isWrittenBy({ pid }: GuestReference): boolean {
    return /^write_bytes: \d{5}/m.test(readFileSync(`/proc/${pid}/io`, 'utf8'));
  }

  /** Mounts a new ext4 at `directory`, and returns an image on it. The test must unmount it. */
  mountWithImage(directory: string): string {
    mkdirSync(directory, { recursive: true });
    execFileSync('mkfs.ext4', ['-q', '-b4096', '-O', '^has_journal', this.path]);
    execFileSync('mount', [this.path, directory]);
    const image = join(directory, 'image');
    writeFileSync(image, Buffer.alloc(2 ** 20), { flush: true });
    return image;
  }

  /** Makes the VM's writes wait in the kernel, while the device answers others. Returns what ends that. */
  throttle(vm: GuestReference): () => void {
    const isV1 = existsSync(BLKIO);
    if (!isV1) writeFileSync(`${cgroupMountPoint()}/cgroup.subtree_control`, '+io');
    const cgroup = moveToNewCgroup(this.#t, [vm], isV1 ? BLKIO : undefined);
    const number = readFileSync(`/sys/block/${basename(this.path)}/dev`, 'utf8').trim();
    const [name, key] = isV1 ? ['blkio.throttle.write_bps_device', ''] : ['io.max', 'wbps='];
    const limit = (bytesPerSec: number): void =>
      writeFileSync(join(cgroup, name), `${number} ${key}${bytesPerSec}`);
    limit(2048);
    return () => limit(2 ** 30);
  }
}
