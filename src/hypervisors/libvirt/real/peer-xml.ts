/** Checks another host's XML, and the files that it names. */

import {
  DEFAULT_LIBVIRT_SOCKET,
  type DomainId,
  type LibvirtSettings,
} from '../../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { DEFAULT_NETWORK, type QemuSettings } from '../../../ports/vmm/host.ts';
import {
  allowedDirectoriesFor,
  checkDomainXml,
  checkServerAllowed,
  isPackagedDisc,
} from '../../../protocols/libvirt/allow/check.ts';
import type { PathUse } from '../../../protocols/libvirt/allow/vocabulary.ts';
import { sourceFileOf } from '../../../protocols/libvirt/disks/domain-disks.ts';
import {
  checkVolumePath,
  locateInPool,
  type PoolVolume,
  poolVolumeOf,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { attributeAt, descendants, find, findAll, textAt } from '../../../protocols/libvirt/xml.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readPools } from '../../storage/libvirt-pools.ts';
import {
  checkPathAllowed,
  checkPathListed,
  checkQcow2References,
  type PathPolicy,
  refuseOnUnreadableFile,
} from '../../vmm/allowed-paths.ts';
import { libvirtRootOf } from './installation.ts';

const SKIP_DISK_CHECK_HINT = 'add "devices/disk" to libvirt.allow.unchecked';
const CONCURRENT_FILE_CHECKS = 8;

export interface PeerXmlSettings extends Pick<QemuSettings, 'network'> {
  readonly libvirt?: LibvirtSettings | undefined;
}

export interface PeerXmlChecks {
  /** Throws a `DwcpError` unless this host allows the domain, and it is `id`. Looks at no file. */
  checkXml(domain: XmlElement, id?: DomainId): void;
  /** As `checkXml`, and also follows the links and backing chains of the domain's files. */
  checkXmlAndFiles(domain: XmlElement, id?: DomainId): Promise<void>;
}

interface NamedFile {
  readonly path: string;
  readonly policy: PathPolicy;
  /** Whose qcow2 header libvirt or QEMU may read. */
  readonly headers: 'none' | 'own' | 'chain';
}

export function peerXmlChecks({ libvirt = {}, network }: PeerXmlSettings): PeerXmlChecks {
  const policy = { ...libvirt.allow, networks: network?.allow ?? DEFAULT_NETWORK.allow };
  const root = libvirtRootOf(libvirt.socket ?? DEFAULT_LIBVIRT_SOCKET);

  const pathPolicyFor = (vm: string, use: PathUse = 'image'): PathPolicy => ({
    vm,
    settingKey: 'libvirt.allow.paths',
    directories: allowedDirectoriesFor(use, policy),
    overrideHint: SKIP_DISK_CHECK_HINT,
  });

  /** Returns the volume's path on this host, or null for a network disk. */
  const checkedVolumePath = (vm: string, volume: PoolVolume): string | null => {
    const pool = readPools(HOST_FILES, root).find(({ name }) => name === volume.pool);
    if (!pool?.type) throw unknownPoolError(vm, volume);
    const location = locateInPool(volume, [pool]);
    // The connection to libvirt confirms the path of a LUN.
    if (location === null) return volume.file ?? `${pool.path}/${volume.name}`;
    if ('file' in location) {
      checkVolumePath(volume, location.file);
      return location.file;
    }
    for (const server of pool.servers) checkServerAllowed(vm, server, policy);
    return null;
  };

  const fileOfLayer = (vm: string, layer: XmlElement): NamedFile | null => {
    const volume = poolVolumeOf(layer);
    const path = volume === null ? sourceFileOf(layer) : checkedVolumePath(vm, volume);
    if (path === null) return null;
    // A raw image starts with whatever its guest wrote there.
    const format =
      layer.name === 'disk'
        ? (attributeAt(layer, 'driver', 'type') ?? 'raw')
        : attributeAt(layer, 'format', 'type');
    // libvirt reads the rest of a chain from the headers, unless the XML goes on or ends it.
    const headers = find(layer, 'backingStore') === undefined ? 'chain' : 'own';
    const use = isPackagedDisc(layer, path) ? 'firmware' : 'image';
    return { path, policy: pathPolicyFor(vm, use), headers: format === 'raw' ? 'none' : headers };
  };

  const checkXml = (domain: XmlElement, id = idOf(domain)): readonly NamedFile[] => {
    const otherFiles = checkDomainXml(domain, id, policy).map(({ path, use }): NamedFile => {
      // NVRAM and firmware can be qcow2 too.
      const isImage = use === 'nvram' || use === 'firmware' || path === textAt(domain, 'os/loader');
      return { path, policy: pathPolicyFor(id.name, use), headers: isImage ? 'chain' : 'none' };
    });
    const disks = policy.unchecked?.includes('devices/disk') ? [] : findAll(domain, 'devices/disk');
    const diskFiles = disks
      .flatMap(descendants)
      .filter(({ name }) => /^(?:disk|backingStore)$/.test(name))
      .flatMap((layer) => fileOfLayer(id.name, layer) ?? []);
    const files = [...otherFiles, ...diskFiles];
    for (const file of files) checkPathListed(file.path, file.policy);
    return files;
  };

  const checkFile = async ({ path, policy, headers }: NamedFile): Promise<void> => {
    await checkPathAllowed(path, policy);
    if (headers !== 'none')
      await checkQcow2References(path, pathPolicyFor(policy.vm), headers === 'chain');
  };

  const checkXmlAndFiles = (domain: XmlElement, id = idOf(domain)): Promise<void> =>
    refuseOnUnreadableFile(id.name, async () => {
      const files = checkXml(domain, id);
      for (let at = 0; at < files.length; at += CONCURRENT_FILE_CHECKS) {
        const checks = files.slice(at, at + CONCURRENT_FILE_CHECKS).map(checkFile);
        // The refusal names the first bad file of the XML, whichever check ends first.
        void Promise.allSettled(checks);
        for (const check of checks) await check;
      }
    });

  return { checkXml, checkXmlAndFiles };
}

function idOf(domain: XmlElement): DomainId {
  return { name: textAt(domain, 'name') ?? '', uuid: textAt(domain, 'uuid') ?? '' };
}

function unknownPoolError(vm: string, { pool, name }: PoolVolume): DwcpError {
  const what = `"${vm}" needs volume "${name}" of the pool "${pool}", but this host has no such pool`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Define the pool there as on the host that has the VM, with "virsh pool-define", and start it.',
  });
}
