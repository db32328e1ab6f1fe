/** Reads libvirt's storage pools from its files, which are there whether or not libvirt runs. */
import { posix } from 'node:path';
import type { Pool } from '../../protocols/libvirt/disks/pool-volumes.ts';
import { attributeAt, descendants, find, findAll, parseXml } from '../../protocols/libvirt/xml.ts';
import type { HostFiles } from '../../system/host-files.ts';
import { nullOnError } from '../../util/errors.ts';

/** The defined pools, and the active ones. An active pool ignores later edits, so it comes last. */
const POOL_XML_DIRECTORIES = ['/etc/libvirt/storage', '/run/libvirt/storage'];

/** `root` is the root directory of a libvirt in a container. */
export function readPools(host: HostFiles, root = ''): readonly Pool[] {
  const pools = new Map<string, Pool>();
  for (const directory of POOL_XML_DIRECTORIES.map((each) => root + each)) {
    for (const file of host.listDirectory(directory).filter((each) => each.endsWith('.xml'))) {
      const name = posix.basename(file, '.xml');
      pools.set(name, parsePoolXml(name, host.readText(`${directory}/${file}`) ?? ''));
    }
  }
  return [...pools.values()];
}

function parsePoolXml(name: string, xml: string): Pool {
  const root = nullOnError(() => parseXml(xml));
  if (root === null) return { name, type: null, path: '', servers: [], device: '' };
  const pool = find(root, 'pool') ?? root;
  const path = descendants(pool).find((each) => each.name === 'path')?.text;
  return {
    name,
    type: pool.attributes['type'] ?? '',
    path: path ? posix.resolve('/', path) : '',
    servers: findAll(pool, 'source/host').flatMap((each) => each.attributes['name'] || []),
    device: attributeAt(pool, 'source/device', 'path') ?? '',
  };
}
