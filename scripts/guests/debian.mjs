// Builds the disk of a stock Debian 12 guest. `node scripts/guests/debian.mjs IMAGE`, with server,
// services or archive, prints JSON {kernel, initrd, disk}, which are in dwcp's cache and must not be
// written. Needs root.
//
// The guest runs each line from its serial port as a shell command, and answers `done`. What the
// commands print goes to debian-ticks.cc.
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache, locked } from '../cache.mjs';
import { packageRecords } from '../debian-packages.mjs';
import { debianRoot } from '../debian-root.mjs';

const HERE = dirname(fileURLToPath(import.meta.url));
const PACKAGES = ['systemd-sysv', 'udev', 'postgresql', 'linux-image-cloud-amd64'];

const SERVED =
  "CREATE FUNCTION served() RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE NOTICE ''served''; END'";

const SERVICES = {
  packages: [...PACKAGES, 'redis-server', 'openjdk-17-jre-headless'],
  programs: ['debian-ticks', 'debian-load'],
  files: (records) => ({
    'srv/titles.txt': [...new Set(records.map(titleOf))].filter(Boolean).join('\n'),
    'srv/Shop.java': sourceOf('Shop.java'),
  }),
  sql: [SERVED],
  finish: `rm root/etc/systemd/system/multi-user.target.wants/postgresql.service
chroot root systemctl disable redis-server.service
mount -t proc proc root/proc
chroot root java -m jdk.compiler/com.sun.tools.javac.Main /srv/Shop.java
umount root/proc`,
};

// All take their data from Debian's package records, because generated text compresses far too well.
const IMAGES = {
  server: {
    packages: PACKAGES,
    programs: ['debian-ticks'],
    files: (records) => ({
      'srv/catalog.tsv': records
        .map((text, at) => `${at + 1}\t0\t${text.replace(/[\\\s]+/g, ' ')}\n`)
        .join(''),
      'srv/transaction.sql': `\\set number random(1, ${records.length})
SELECT record FROM catalog WHERE number = :number;
UPDATE catalog SET views = views + 1 WHERE number = :number RETURNING served();
`,
    }),
    sql: [
      'CREATE TABLE catalog (number integer PRIMARY KEY, views integer, record text)',
      "COPY catalog FROM '/srv/catalog.tsv'",
      'CREATE EXTENSION pg_prewarm',
      SERVED,
    ],
    finish: 'rm root/srv/catalog.tsv',
  },
  services: SERVICES,
  // With 1.3 GiB of orders in a file, it can fill 2 GiB of page cache.
  archive: {
    ...SERVICES,
    finish: `${SERVICES.finish}
chroot root /srv/debian-load orders 2400000 > root/srv/orders.json`,
  },
};

const COMMANDS = `#!/bin/bash
exec < /dev/ttyS0
stty -echo
while read -r line; do
  if eval "$line" < /dev/null; then echo done > /dev/ttyS0; else echo "failed: $line"; fi
done 2>&1 | /srv/debian-ticks > /dev/ttyS0
`;

const UNIT = `[Unit]
After=postgresql.service
[Service]
ExecStart=/srv/commands
`;

/** Runs in a mount namespace, on an overlay, because the root in the cache is read-only. */
const assembly = ({ finish }) => `
mkdir work root
mount -t overlay -o "lowerdir=$0,upperdir=added,workdir=work" overlay root
chroot root runuser -u postgres -- /usr/lib/postgresql/15/bin/postgres --single -F \\
  -c exit_on_error=on -c dynamic_shared_memory_type=mmap -D /etc/postgresql/15/main postgres
${finish}
chroot root systemctl add-wants multi-user.target commands.service
chroot root systemctl mask serial-getty@ttyS0.service timers.target
cp root/boot/vmlinuz-* kernel
cp root/boot/initrd.img-* initrd
mke2fs -q -t ext4 -E lazy_itable_init=0 -d root disk 4G
`;

function filesOf(imageName) {
  const image = IMAGES[imageName];
  if (image === undefined) throw new Error(`there is no guest "${imageName}"`);
  const root = debianRoot(12, image.packages);
  const sources = image.programs.map((program) => sourceOf(`${program}.cc`));
  const ingredients = [root, sources, image.files([]), image.sql, assembly(image), COMMANDS, UNIT];
  const hash = createHash('sha256').update(JSON.stringify(ingredients));
  const name = `${imageName}-${hash.digest('hex').slice(0, 16)}`;
  const directory = join(dirname(root), name);
  if (!existsSync(directory))
    locked(() => existsSync(directory) || build(image, root, directory), `${name}.lock`);
  return Object.fromEntries(['kernel', 'initrd', 'disk'].map((at) => [at, join(directory, at)]));
}

function build(image, root, directory) {
  console.error(`dwcp: building a Debian guest in ${cache} (once)`);
  const draft = `${directory}.new`;
  rmSync(draft, { recursive: true, force: true });
  process.umask(0o022);
  const add = (path, content, mode = 0o644) => {
    mkdirSync(dirname(join(draft, 'added', path)), { recursive: true });
    writeFileSync(join(draft, 'added', path), content, { mode });
  };
  for (const [path, content] of Object.entries(image.files(packageRecords()))) add(path, content);
  add('srv/commands', COMMANDS, 0o755);
  add('etc/systemd/system/commands.service', UNIT);
  const flags = ['-std=c++17', '-static', '-O2', '-s', '-Wall', '-Wextra', '-Werror'];
  for (const program of image.programs) {
    const output = join(draft, 'added/srv', program);
    execFileSync('g++', [...flags, join(HERE, `${program}.cc`), '-o', output]);
  }
  execFileSync('unshare', ['--mount', 'sh', '-ec', assembly(image), root], {
    cwd: draft,
    input: `${image.sql.join('\n')}\n`,
    stdio: 'pipe',
  });
  for (const used of ['added', 'work', 'root']) rmSync(join(draft, used), { recursive: true });
  renameSync(draft, directory);
}

function sourceOf(name) {
  return readFileSync(join(HERE, name), 'utf8');
}

function titleOf(record) {
  return /^Description: (.*)/m.exec(record)?.[1].replace(/[^\w .+-]/g, '');
}

try {
  console.log(JSON.stringify(filesOf(process.argv[2])));
} catch (error) {
  console.error(`dwcp: ${error.message}`);
  process.exit(1);
}
