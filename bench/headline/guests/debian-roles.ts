/** What the Debian guests (`scripts/guests/debian.mjs`) do, as commands for their shell. */
import type { Layout } from './debian-disks.ts';

export type DebianImage = 'server' | 'services' | 'archive';

/** A guest that is booted, prepared and saved once. */
export interface Role {
  /** The domain's name. */
  readonly name: string;
  readonly image: DebianImage;
  readonly memoryBytes: number;
  /** Fills the guest, and leaves a load running. */
  readonly start: string;
  /** Ends the load, and fails unless the guest's data are right. */
  readonly check: string;
  /** The units of work a second, if the load sets them. Otherwise they are counted before each run. */
  readonly unitsPerSec?: number;
}

export interface DebianGuest {
  readonly role: Role;
  readonly layout: Layout;
  /** Sets the load once the guest is restored. */
  readonly load?: string;
}

export const DEBIAN_BYTES: number = 2 ** 30;

const AS_OWNER = 'setpriv --reuid postgres --regid postgres --init-groups';
const SQL = `${AS_OWNER} psql -qtA`;
const PGBENCH = `${AS_OWNER} pgbench --no-vacuum --time 1000000`;
const LOAD = '/srv/debian-load';
const STOP_LOAD = 'kill $! && wait $!';
const ORDER_COUNT = 120_000;
const VISIT = `WITH seen AS (UPDATE orders SET views = views + 1 WHERE id = ANY (ARRAY(
    SELECT (random() * ${ORDER_COUNT})::integer FROM generate_series(1, :rows))) RETURNING 1)
  UPDATE totals SET views = views + (SELECT count(*) FROM seen) RETURNING served();`;

const SERVER: Role = {
  name: 'server',
  image: 'server',
  memoryBytes: DEBIAN_BYTES,
  // It reads its files once, as a server that has run for a while has done.
  start: `tar -c usr var/lib boot 2> /dev/null | cat > /dev/null;
    until ${SQL} -c "SELECT pg_prewarm('catalog')" &> /dev/null; do sleep 1; done;
    { ${PGBENCH} --rate 20 --file /srv/transaction.sql > /dev/null & }`,
  // The database's files must be the same on the disk as in the page cache.
  check: `kill -STOP $! && systemctl kill --signal STOP postgresql@15-main &&
    find /var/lib/postgresql -size +1M -print0 |
    xargs -0 -I @ sh -c 'dd if=@ iflag=direct bs=1M status=none | cmp - @'`,
  unitsPerSec: 20,
};

const POSTGRES: Role = {
  name: 'postgres',
  image: 'services',
  memoryBytes: DEBIAN_BYTES,
  start: `pg_conftool 15 main set shared_buffers 256MB && pg_ctlcluster 15 main start &&
    ${SQL} -c 'CREATE TABLE orders (id serial PRIMARY KEY, views integer DEFAULT 0, body text)' &&
    ${LOAD} orders ${ORDER_COUNT} | ${SQL} -c 'COPY orders (body) FROM STDIN' &&
    ${SQL} -c 'CREATE TABLE totals AS SELECT 0 AS views, sum(hashtext(body)) AS digest FROM orders' &&
    ${SQL} -c 'VACUUM ANALYZE' &&
    printf '%s\\n' '${VISIT}' '\\sleep 10 ms' > /srv/visit.sql && { ${visits(60)} & }`,
  check: `kill $! && [ "$(${SQL} -c 'SELECT (sum(views), sum(hashtext(body))) = (TABLE totals) FROM orders')" = t ]`,
};

const REDIS = service(
  'redis',
  `redis-server --save '' --daemonize yes > /dev/null && { ${LOAD} cache 400000 & }`,
);
const ROWS = service('rows', `{ ${LOAD} rows 640 & }`);
const PAGES = service('pages', `{ ${LOAD} pages 24 & }`);
const JVM = service(
  'jvm',
  `{ ${LOAD} orders 300000 | java -XX:+UseG1GC -Xms400m -Xmx400m -cp /srv Shop 200000 & }`,
);

export const DEBIAN_GUESTS = {
  server: { role: SERVER, layout: 'raw' },
  'server whose disk is of no help': { role: SERVER, layout: 'shifted' },
  'server with a local disk': { role: SERVER, layout: 'local-qcow2' },
  'server with a local overlay': { role: SERVER, layout: 'local-overlay' },
  'busy Redis': { role: REDIS, layout: 'overlay', load: writing(8_000) },
  'quiet Redis': { role: REDIS, layout: 'overlay' },
  'busy PostgreSQL': { role: POSTGRES, layout: 'overlay', load: `kill $! && { ${visits(60)} & }` },
  'small updates': { role: ROWS, layout: 'overlay', load: writing(30_000) },
  'random writes': { role: PAGES, layout: 'overlay', load: writing(10_000) },
  'quiet JVM': { role: JVM, layout: 'overlay' },
} as const satisfies Record<string, DebianGuest>;

/**
 * A server under light load. Half of its memory is page cache, of the system's files and then of any
 * data. The other half is a heap of orders, which differ with its number.
 */
export function lightServer(image: DebianImage, memoryBytes: number, number: number): Role {
  const start = `half=$(awk '/MemAvailable/ { print int($2 / 2048) }' /proc/meminfo) &&
    tar -c usr var/lib boot srv 2> /dev/null | head -c "$half"M > /dev/null &&
    { ${LOAD} rows $half ${number} & }`;
  const name = `${image}-${memoryBytes / 2 ** 20}-${number}`;
  return { name, image, memoryBytes, start, check: STOP_LOAD };
}

/** A guest whose load checks its own data when it is stopped. */
function service(name: string, start: string): Role {
  return { name, image: 'services', memoryBytes: DEBIAN_BYTES, start, check: STOP_LOAD };
}

function writing(perSec: number): string {
  return `echo ${perSec} > /run/rate`;
}

function visits(rows: number): string {
  return `${PGBENCH} --protocol prepared --define rows=${rows} --file /srv/visit.sql > /dev/null`;
}
