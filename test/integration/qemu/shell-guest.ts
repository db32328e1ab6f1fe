/** A Linux guest that takes its address from a cloud-init disc, and serves a shell over TCP. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { basename, join } from 'node:path';
import { anyError, until } from '../../util/until.ts';
import { commandBytes } from './tpm-driver.ts';

const PORT = 23;
const BOOT_WITHIN_MS = 240_000;
/** In the order in which they depend on each other. */
const MODULES = [
  ...['virtio_ring', 'virtio', 'virtio_pci_legacy_dev', 'virtio_pci_modern_dev', 'virtio_pci'],
  ...['failover', 'net_failover', 'virtio_net', 'virtio_blk', 'efivarfs'],
  ...['scsi_common', 'scsi_mod', 'libata', 'libahci', 'ahci', 'cdrom', 'sr_mod', 'isofs'],
];

const INIT = `#!/bin/busybox sh
/bin/busybox --install -s /bin
mkdir /proc /sys /seed
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
for name in ${MODULES.join(' ')}; do insmod /$name.ko; done
mount -t efivarfs efi /sys/firmware/efi/efivars
until mount -t iso9660 -o ro /dev/sr0 /seed; do sleep 1; done
ip link set eth0 up
ip address add $(sed -n 's/^address: //p' /seed/meta-data)/24 dev eth0
while true; do nc -l -p ${PORT} -e /bin/sh; done
`;

/** Writes the guest's files into `directory`, and returns the arguments that boot it. */
export function shellGuest(directory: string, address: string): readonly string[] {
  const found = execFileSync('node', ['scripts/qemu.mjs', '--kernel'], { encoding: 'utf8' });
  const { kernel, modules } = JSON.parse(found) as { kernel: string; modules: string };
  const files = mkdtempSync(join(directory, 'guest-'));
  const [root, seed] = [join(files, 'root'), join(files, 'seed')];
  for (const path of [join(root, 'bin'), join(root, 'dev'), seed]) {
    mkdirSync(path, { recursive: true });
  }
  copyFileSync('/bin/busybox', join(root, 'bin/busybox'));
  for (const path of readdirSync(modules, { recursive: true, encoding: 'utf8' })) {
    if (!path.endsWith('.ko') || !MODULES.includes(basename(path, '.ko'))) continue;
    copyFileSync(join(modules, path), join(root, basename(path)));
  }
  writeFileSync(join(root, 'init'), INIT, { mode: 0o755 });
  const archive = 'find . | busybox cpio -o -H newc > ../initrd';
  execFileSync('sh', ['-c', archive], { cwd: root, stdio: 'pipe' });
  writeFileSync(join(seed, 'meta-data'), `instance-id: test\naddress: ${address}\n`);
  writeFileSync(join(seed, 'user-data'), '#cloud-config\n');
  const disc = `${files}.iso`;
  execFileSync('genisoimage', ['-quiet', '-V', 'cidata', '-J', '-r', '-o', disc, seed]);
  return [
    ...['-kernel', kernel, '-initrd', join(files, 'initrd')],
    ...['-append', 'console=ttyS0 quiet no_timer_check ipv6.disable=1 cryptomgr.notests'],
    ...['-drive', `if=none,id=seed,file=${disc},format=raw,media=cdrom,readonly=on`],
    ...['-device', 'ide-cd,drive=seed'],
  ];
}

/** One TCP connection. Every command fails once it has broken. */
export class GuestShell {
  readonly #socket: Socket;
  #text = '';

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on('data', (bytes) => (this.#text += bytes)).on('error', () => {});
  }

  /** `seen` describes the guest if it never answers. */
  static async open(address: string, seen: () => unknown): Promise<GuestShell> {
    const dial = async (): Promise<Socket> => {
      const socket = connect(PORT, address);
      await once(socket, 'connect');
      return socket;
    };
    const patiently = { withinMs: BOOT_WITHIN_MS, everyMs: 500, retriesOn: anyError, seen };
    return new GuestShell(await until(dial, 'the guest answers on the network', patiently));
  }

  /** Resolves with the output of a command that succeeds. */
  async run(command: string): Promise<string> {
    this.#text = '';
    this.#socket.write(`(set -e; ${command}) 2>&1; echo "status $?"\n`);
    const answer = () => {
      assert.ok(!this.#socket.destroyed, 'the connection is open');
      return /^(.*)status (\d+)\n$/s.exec(this.#text);
    };
    const [, output = '', status] = await until(answer, `the guest has run: ${command}`);
    assert.equal(status, '0', `${command}: ${output}`);
    return output.trim();
  }

  /** Runs a command of `TPM2` that must succeed, and returns the answer in hex. */
  async tpm(command: string): Promise<string> {
    const answer = await this.run(
      `echo ${commandBytes(command).toString('hex')} | xxd -r -p > /command; exec 3<> /dev/tpm0; ` +
        'dd if=/command bs=4k status=none >&3; dd bs=4k count=1 status=none <&3 | xxd -p',
    );
    assert.equal(answer.slice(12, 20), '00000000', `the result of ${command}`);
    return answer.replaceAll('\n', '');
  }

  close(): void {
    this.#socket.destroy();
  }
}
