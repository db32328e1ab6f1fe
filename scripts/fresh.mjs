// Checks that nothing has to be installed by hand: builds a minimal Debian root with only Node,
// clones HEAD into it and runs .ci/run there. Needs root. Debian is downloaded once.
//
//   node scripts/fresh.mjs                       .ci/run, then the root is removed
//   node scripts/fresh.mjs --keep COMMAND...     another command, and the root is kept (its path is printed)
//   node scripts/fresh.mjs --in ROOT COMMAND...  another command in a root that was kept
//
// `--release 13` before these takes Debian 13 with its own Node. The default is Debian 12 with this Node.
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache } from './cache.mjs';
import { debianRoot } from './debian-root.mjs';

const AUTHORITIES = '/etc/ssl/certs/ca-certificates.crt';
/** Installing ca-certificates would overwrite a copy in the usual place. */
const HOST_AUTHORITIES = '/etc/ssl/host-certificates.crt';
const checkout = dirname(dirname(fileURLToPath(import.meta.url)));
const prefix = dirname(dirname(realpathSync(process.execPath)));
const startedMs = Date.now();

if (process.getuid?.() !== 0) fail('a root of its own needs root: run it with sudo');
const argv = process.argv.slice(2);
const release = argv[0] === '--release' ? argv.splice(0, 2)[1] : '12';
const keep = argv[0] === '--keep' || argv[0] === '--in';
const root = argv[0] === '--in' ? argv[1] : freshRoot();
const command = argv.slice({ '--keep': 1, '--in': 2 }[argv[0]] ?? 0).join(' ') || '.ci/run';
let status = 1;
try {
  status = runIn(root, command);
} finally {
  if (!keep) rmSync(root, { recursive: true, force: true });
}
const took = `${Math.round((Date.now() - startedMs) / 1000)} s`;
say(`${status === 0 ? 'passed' : 'FAILED'} in ${took}: ${command}${keep ? ` in ${root}` : ''}`);
process.exit(status);

/** Copies the minimal Debian, and adds Node, this machine's network settings and a clone of HEAD. */
function freshRoot() {
  const hasOwnNode = release !== '12';
  const base = debianRoot(release, hasOwnNode ? ['nodejs', 'npm'] : []);
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-fresh-'));
  must('cp', ['-a', `${base}/.`, folder]);
  if (!hasOwnNode) copyNode(folder);
  // The new root needs this machine's name resolution and trusted certificates.
  for (const path of ['/etc/resolv.conf', '/etc/hosts']) {
    if (existsSync(path)) cpSync(realpathSync(path), join(folder, path));
  }
  if (existsSync(AUTHORITIES)) cpSync(realpathSync(AUTHORITIES), join(folder, HOST_AUTHORITIES));
  // The Node that the .deb bundles comes from neither apt nor npm, so an earlier download is reused.
  for (const name of readdirSync(cache).filter((each) => each.startsWith('node-'))) {
    cpSync(join(cache, name), join(folder, 'root/.cache/dwcp', name), {
      recursive: true,
      verbatimSymlinks: true,
    });
  }
  const acquire = spawnSync('apt-config', ['dump', 'Acquire'], { encoding: 'utf8' }).stdout;
  writeFileSync(join(folder, 'etc/apt/apt.conf.d/90host'), acquire);
  must('git', ['clone', '-q', '--no-hardlinks', checkout, join(folder, 'root/dwcp')]);
  return folder;
}

function copyNode(folder) {
  for (const part of ['bin/node', 'include/node', 'lib/node_modules/npm']) {
    cpSync(join(prefix, part), join(folder, prefix, part), { recursive: true });
  }
  for (const name of ['npm', 'npx']) {
    must('ln', [
      '-sf',
      `../lib/node_modules/npm/bin/${name}-cli.js`,
      join(folder, prefix, 'bin', name),
    ]);
  }
}

/** Runs the command in new mount and pid namespaces, so that no mount or process outlives it. */
function runIn(folder, line) {
  const mounts = [
    // Make the root a mount point, as on a real machine, because tests create mount namespaces in
    // it.
    'mount --bind "$0" "$0"',
    'cd "$0"',
    'mount -t proc proc "$0/proc"',
    'mount --rbind /sys "$0/sys"',
    'mount --rbind /dev "$0/dev"',
    'mount -t tmpfs tmpfs "$0/run"',
    // Unlike chroot, this also holds for a process that joins one of those namespaces.
    'pivot_root . mnt',
    'umount -l /mnt',
    'exec sh -c "cd /root/dwcp && $1"',
  ];
  const kept = Object.keys(process.env).filter((name) => /_proxy$/i.test(name));
  const inherited = Object.fromEntries(kept.map((name) => [name, process.env[name]]));
  const run = spawnSync(
    'unshare',
    ['--mount', '--pid', '--fork', '--kill-child', 'sh', '-ec', mounts.join('\n'), folder, line],
    {
      stdio: 'inherit',
      env: {
        ...inherited,
        HOME: '/root',
        PATH: `${prefix}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin`,
        ...(existsSync(AUTHORITIES)
          ? { NODE_EXTRA_CA_CERTS: HOST_AUTHORITIES, NPM_CONFIG_CAFILE: HOST_AUTHORITIES }
          : {}),
      },
    },
  );
  return run.status ?? 1;
}

function must(program, args) {
  const run = spawnSync(program, args, { encoding: 'utf8', maxBuffer: 1 << 26 });
  if (run.status !== 0) {
    fail(`${program} failed: ${run.error?.message ?? (run.stderr || run.stdout).slice(-800)}`);
  }
}

function say(text) {
  console.error(`dwcp fresh: ${text}`);
}

function fail(reason) {
  say(reason);
  process.exit(1);
}
