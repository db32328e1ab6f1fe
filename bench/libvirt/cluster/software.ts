/** What the lab's hosts are installed from: a Debian root file system, and dwcp. Both are cached. */
import { execFileSync, spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, realpathSync } from 'node:fs';
import { basename, join } from 'node:path';
import { checkout } from '../../../src/util/checkout.ts';
import { DwcpError } from '../../../src/util/errors.ts';

export type Release = 12 | 13;

export interface Mount {
  readonly from: string;
  readonly to: string;
  readonly mode: 'ro' | 'rw';
}

export const SOURCES: string = join(checkout, 'bench/libvirt/cluster');

/** A virtualization server with what its packages recommend. socat lets the lab reach its ports. */
const PACKAGES = [
  ...['systemd-sysv', 'systemd-container', 'dbus', 'udev', 'kmod', 'apparmor', 'procps'],
  ...['iproute2', 'iputils-ping', 'nftables', 'dnsmasq-base', 'socat'],
  ...['qemu-system-x86', 'qemu-utils', 'ovmf', 'swtpm', 'swtpm-tools'],
  ...['libvirt-daemon-system', 'libvirt-clients', 'virtinst'],
];
/** Debian's own Node is a stub for a shared library, so hosts need the package too. */
const IS_DEBIAN_NODE = String(Reflect.get(process.config.variables, 'node_shared')) === 'true';

export function rootFileSystem(
  release: Release,
  isEmulated: boolean,
  more: readonly string[] = [],
): Promise<string> {
  const packages = [
    ...PACKAGES,
    ...(release === 13
      ? ['qemu-system-modules-spice', 'libvirt-daemon-lock', 'libvirt-daemon-plugin-lockd']
      : []),
    ...(IS_DEBIAN_NODE ? ['nodejs'] : []),
    ...(isEmulated ? ['linux-image-cloud-amd64', 'zstd', 'e2fsprogs', 'openssh-server'] : []),
    ...(isEmulated && release === 13 ? ['virtiofsd'] : []),
    ...more,
  ];
  return build(`Debian ${release}`, [...script('debian-root.mjs'), `${release}`, ...packages]);
}

/** The path of this checkout's .deb, which is packed again only if a file has changed. */
export function debianPackage(): Promise<string> {
  const { files } = JSON.parse(readFileSync(join(checkout, 'package.json'), 'utf8'));
  const list = 'find "$@" $(git ls-files ":!test") -type f -printf "%p %s %T@\\n" 2>&1 | sort -u';
  const built = (files as string[]).filter((path) => !path.startsWith('!'));
  const times = execFileSync('sh', ['-c', list, 'sh', ...built], { cwd: checkout });
  const cache = join(checkout, 'build/lab/package');
  const directory = join(cache, createHash('sha256').update(times).digest('hex').slice(0, 16));
  mkdirSync(cache, { recursive: true });
  const pack = `
    if [ ! -d "$0" ]; then
      find "\${0%/*}" -mindepth 1 -maxdepth 1 -mmin +30 -exec rm -r {} +
      "$@" "$0.new" > /dev/null
      mv "$0.new" "$0"
    fi
    ls "$0"/*.deb`;
  const command = ['flock', cache, 'sh', '-ec', pack, directory, ...script('package.mjs')];
  return build("dwcp's package", command);
}

/** The dependencies of an npm package are beside it. */
const PROGRAM_ROOT = /^.*?\/node_modules(?=\/)/.exec(checkout)?.[0] ?? realpathSync(checkout);

/** Where a host with `CHECKOUT_MOUNTS` finds a file of this checkout. */
export function mountedPath(path: string): string {
  return join('/opt', basename(PROGRAM_ROOT), path.slice(PROGRAM_ROOT.length));
}

const NODE = realpathSync(process.execPath);
/** The package's Node may bring its own libraries, and also looks for them in `lib` beside itself. */
const NODE_LIBRARIES = join(NODE, '../../lib');
const HAS_OWN_LIBRARIES = existsSync(
  join(NODE_LIBRARIES, `libnode.so.${process.versions.modules}`),
);

export const CHECKOUT_MOUNTS: readonly Mount[] = [
  { from: PROGRAM_ROOT, to: mountedPath(PROGRAM_ROOT), mode: 'ro' },
  { from: NODE, to: '/usr/local/bin/node', mode: 'ro' },
  ...(HAS_OWN_LIBRARIES
    ? [{ from: NODE_LIBRARIES, to: '/usr/local/bin/lib', mode: 'ro' } as const]
    : []),
];

function script(name: string): string[] {
  return [process.execPath, join(checkout, 'scripts', name)];
}

/** Shows the command's progress and errors, and resolves with the path that it prints. */
async function build(what: string, [program = '', ...args]: readonly string[]): Promise<string> {
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  const [output, [status]] = await Promise.all([child.stdout.toArray(), once(child, 'exit')]);
  if (status === 0) return output.join('').trim();
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot prepare ${what} for the libvirt lab`, {
    hint: "The cause is printed above. The first run needs access to Debian's archive.",
  });
}
