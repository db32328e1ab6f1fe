// Builds the disk of a stock Debian 12 server with PostgreSQL: `node scripts/guests/server.mjs`
// prints JSON {kernel, initrd, disk}, which are in dwcp's cache and must not be written. Needs root.
//
// After its boot the server reads its files once, as one that has run for a while has done. Then it
// serves 20 transactions a second, and reports on its serial port (server-ticks.cc).
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cache, locked } from '../cache.mjs';
import { packageRecords } from '../debian-packages.mjs';
import { debianRoot } from '../debian-root.mjs';

const SELF = fileURLToPath(import.meta.url);
const TICKS = join(dirname(SELF), 'server-ticks.cc');
const PACKAGES = ['systemd-sysv', 'udev', 'postgresql', 'linux-image-cloud-amd64'];

const SCHEMA = [
  'CREATE TABLE catalog (number integer PRIMARY KEY, views integer, record text)',
  "COPY catalog FROM '/srv/catalog.tsv'",
  'CREATE EXTENSION pg_prewarm',
  "CREATE FUNCTION served() RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE NOTICE ''served''; END'",
];

const transaction = (rows) => `\\set number random(1, ${rows})
SELECT record FROM catalog WHERE number = :number;
UPDATE catalog SET views = views + 1 WHERE number = :number RETURNING served();
`;

const LOAD = `#!/bin/sh
cd /
tar -c usr var/lib boot | cat > /dev/null
as_owner='runuser -u postgres --'
while ! $as_owner psql -c "SELECT pg_prewarm('catalog')"; do sleep 1; done
$as_owner pgbench --no-vacuum --rate 20 --time 1000000 --file /srv/transaction.sql 2>&1 > /dev/null |
  /srv/ticks > /dev/ttyS0
`;

const UNIT = `[Unit]
After=postgresql.service
[Service]
ExecStart=/srv/load
`;

/** Runs in a mount namespace, on an overlay, because the root in the cache is read-only. */
const ASSEMBLE = `
mkdir work root
mount -t overlay -o "lowerdir=$0,upperdir=added,workdir=work" overlay root
chroot root runuser -u postgres -- /usr/lib/postgresql/15/bin/postgres --single -F \\
  -c exit_on_error=on -c dynamic_shared_memory_type=mmap -D /etc/postgresql/15/main postgres
rm root/srv/catalog.tsv
chroot root systemctl add-wants multi-user.target load.service
chroot root systemctl mask serial-getty@ttyS0.service timers.target
cp root/boot/vmlinuz-* kernel
cp root/boot/initrd.img-* initrd
mke2fs -q -t ext4 -E lazy_itable_init=0 -d root disk 4G
`;

function buildServer() {
  const root = debianRoot(12, PACKAGES);
  const hash = createHash('sha256').update(readFileSync(SELF)).update(readFileSync(TICKS));
  const name = `server-${hash.digest('hex').slice(0, 16)}`;
  const directory = join(dirname(root), name);
  if (!existsSync(directory))
    locked(() => existsSync(directory) || build(root, directory), `${name}.lock`);
  return Object.fromEntries(['kernel', 'initrd', 'disk'].map((at) => [at, join(directory, at)]));
}

function build(root, directory) {
  console.error(`dwcp: building a Debian server in ${cache} (once)`);
  const draft = `${directory}.new`;
  rmSync(draft, { recursive: true, force: true });
  process.umask(0o022);
  const add = (path, content, mode = 0o644) => {
    mkdirSync(dirname(join(draft, 'added', path)), { recursive: true });
    writeFileSync(join(draft, 'added', path), content, { mode });
  };
  // Real text, because generated rows would compress far too well.
  const rows = packageRecords().map(
    (text, at) => `${at + 1}\t0\t${text.replace(/[\\\s]+/g, ' ')}\n`,
  );
  add('srv/catalog.tsv', rows.join(''));
  add('srv/transaction.sql', transaction(rows.length));
  add('srv/load', LOAD, 0o755);
  add('etc/systemd/system/load.service', UNIT);
  const flags = ['-std=c++17', '-static', '-O2', '-s', '-Wall', '-Wextra', '-Werror'];
  execFileSync('g++', [...flags, TICKS, '-o', join(draft, 'added/srv/ticks')]);
  execFileSync('unshare', ['--mount', 'sh', '-ec', ASSEMBLE, root], {
    cwd: draft,
    input: `${SCHEMA.join('\n')}\n`,
    stdio: 'pipe',
  });
  for (const used of ['added', 'work', 'root']) rmSync(join(draft, used), { recursive: true });
  renameSync(draft, directory);
}

try {
  console.log(JSON.stringify(buildServer()));
} catch (error) {
  console.error(`dwcp: ${error.message}`);
  process.exit(1);
}
