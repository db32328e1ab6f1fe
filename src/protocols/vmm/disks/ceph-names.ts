/** QEMU's two names for a Ceph image: `rbd:POOL/IMAGE:KEY=VALUE` and `json:{...}`. */
import { readJson } from '../../../util/input/json.ts';
import { fieldsOf, listOf, textOf } from '../answers.ts';

/** An empty field means Ceph's default. */
export interface CephImage {
  readonly pool: string;
  readonly namespace: string;
  readonly image: string;
  readonly user: string;
  readonly conf: string;
  /** As in Ceph's `mon_host`. */
  readonly monitors: string;
}

export function isCephImage(name: string): boolean {
  return cephImageOf(name) !== null;
}

/** Null for every other kind of image. */
export function cephImageOf(name: string): CephImage | null {
  if (name.startsWith('json:')) return parseJsonCephImage(name.slice('json:'.length));
  if (!name.startsWith('rbd:')) return null;
  const parts = name.match(/(?:\\.|[^:\\])+/gs) ?? [];
  const [, path = '', ...options] = parts.map((part) => part.replace(/\\(.)/gs, '$1'));
  const option = (key: string): string =>
    options.findLast((each) => each.startsWith(`${key}=`))?.slice(key.length + 1) ?? '';
  const [, pool = '', namespace = '', image = ''] =
    /^([^/]*)\/(?:([^/]*)\/)?([^@]*)/.exec(path) ?? [];
  const access = { user: option('id'), conf: option('conf'), monitors: option('mon_host') };
  return { pool, namespace, image, ...access };
}

/** `path` is `POOL/IMAGE` or `POOL/NAMESPACE/IMAGE`. */
export function formatRbdName(
  path: string,
  { user, conf, monitors }: Pick<CephImage, 'user' | 'conf' | 'monitors'>,
): string {
  const options = [
    user && `id=${user}`,
    conf && `conf=${conf}`,
    monitors && `mon_host=${monitors}`,
  ];
  const parts = ['rbd', path, ...options.filter(Boolean)];
  return parts.map((part) => part.replace(/[\\:]/g, '\\$&')).join(':');
}

/** libvirt passes the port 0 for a monitor that has none. */
export function monitorAddress(host: string, port: string): string {
  const address = host.includes(':') ? `[${host}]` : host;
  return Number(port) > 0 ? `${address}:${port}` : address;
}

/** An image's name for messages. QEMU's own name for a Ceph image may contain a key. */
export function displayName(name: string): string {
  const ceph = cephImageOf(name);
  return ceph ? [ceph.pool, ceph.namespace, ceph.image].filter(Boolean).join('/') : name;
}

function parseJsonCephImage(text: string): CephImage | null {
  let node = fieldsOf(readJson(text));
  while ('file' in node) node = fieldsOf(node['file']);
  if (node['driver'] !== 'rbd') return null;
  const field = (key: string): string => textOf(node[key]);
  // QEMU writes a list either as an array, or as keys such as `server.0.host`.
  const flatKeyServers = Object.keys(node)
    .filter((key) => /^server\.\d+\.host$/.test(key))
    .map((key) => ({ host: node[key], port: node[key.replace(/host$/, 'port')] }));
  const monitors = [...listOf(node['server']), ...flatKeyServers]
    .map(({ host, port }) => monitorAddress(textOf(host), textOf(port)))
    .join();
  const access = { user: field('user'), conf: field('conf'), monitors };
  return { pool: field('pool'), namespace: field('namespace'), image: field('image'), ...access };
}
