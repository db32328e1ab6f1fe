/**
 * The UEFI variables and the TPM of a running domain. QEMU's stream carries both, but QEMU stores the
 * variables only once the VM runs. So the destination fetches their file before it starts QEMU.
 */

import { isAbsolute } from 'node:path';
import { promisify } from 'node:util';
import { deflate, inflate } from 'node:zlib';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { FirmwareStateHost } from '../../../ports/libvirt/disks.ts';
import type { DomainLaunch, StateVersion } from '../../../ports/libvirt/launch-data.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { PACKED_NVRAM_BYTES_MAX } from '../../../ports/volumes.ts';
import { filesOfDomain, isFirmwareState, nvramOf } from '../../../protocols/libvirt/files.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import { DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { fileIdentityOf, imageStatusOf } from '../../storage/image-files.ts';
import { storage } from '../../storage/storage.ts';
import { readFileFingerprint } from '../../vmm/disks/contents/content.ts';
import { QEMU_HOME } from '../disks/real-host.ts';
import { listDomainFiles } from './domain-files.ts';
import { STATE_BYTES_MAX, stateFilePathsOf } from './firmware-state.ts';
import type { LeftState } from './left-state.ts';
import { installStateFile, refuseStateOfOtherVms, requireReplaceableState } from './state-files.ts';

type Description = GuestDescription<DomainLaunch>;

export function realFirmwareState(socket: string, left: LeftState): FirmwareStateHost {
  return {
    versionOf: (path, done) => completeFromPromise(() => versionOf(path), done),
    admit: (domain, description, done) =>
      completeFromPromise(() => admit(socket, domain, description), done),
    receiveNvram: (domain, description, done) =>
      completeFromPromise(() => receiveNvram(left, domain, description), done),
  };
}

/** For the destination of a migration. Rejects unless the file is the NVRAM of that domain. */
export async function packNvram(
  socket: string | undefined,
  vm: string,
  file: string,
): Promise<Uint8Array> {
  const isItsNvram = (await listDomainFiles(socket)).some(
    (each) => each.vm === vm && each.file === file && each.role === 'nvram',
  );
  if (!isItsNvram) throw protocolViolation(`${file} is not the NVRAM of "${vm}"`);
  const packed = await promisify(deflate)(await storage.readFile(file));
  if (packed.length <= PACKED_NVRAM_BYTES_MAX) return packed;
  throw new DwcpError('ERR_DWCP_LIMIT', `the UEFI variables ${file} are too large to migrate`, {
    hint: 'Put them on shared storage, or stop the VM and migrate it then.',
    isRetryable: false,
  });
}

async function versionOf(path: string): Promise<StateVersion | null> {
  for (const file of stateFilePathsOf(path)) {
    const status = await imageStatusOf(file);
    if (!status?.isFile() || status.size === 0 || status.size > STATE_BYTES_MAX) continue;
    const digest = (await readFileFingerprint(file, false))?.digest;
    const identity = await fileIdentityOf(file);
    if (digest && identity) return { digest, identity };
  }
  return null;
}

async function admit(socket: string, domain: XmlElement, description: Description): Promise<void> {
  const { name: vm, launch, logged } = description;
  const nvram = await nvramToReplace(domain, launch);
  // Also those that the source declares shared, because QEMU would write to them all the same.
  const states = filesOfDomain(domain).filter(isFirmwareState);
  if (states.length === 0) return;
  const domainFiles = await listDomainFiles(socket);
  for (const { name, file: path } of states) {
    for (const file of stateFilePathsOf(path))
      await refuseStateOfOtherVms({ vm, name, file }, domainFiles, logged);
    if (path === nvram) await requireReplaceableState({ vm, name, file: path });
  }
}

async function receiveNvram(
  left: LeftState,
  domain: XmlElement,
  { name: vm, launch, source }: Description,
): Promise<void> {
  const file = await nvramToReplace(domain, launch);
  if (file === null || source === undefined) return;
  const packed = await toPromise<Uint8Array>((done) => source.readNvram(file, done));
  const content = await promisify(inflate)(packed, { maxOutputLength: STATE_BYTES_MAX }).catch(() =>
    Promise.reject(protocolViolation('the source sent damaged UEFI variables')),
  );
  // A live migration cannot be told to overwrite it, and an unknown file may be anybody's.
  const keepsFormer = !(await left.has(vm, file));
  const ownedLike = await storage.nearestExisting(QEMU_HOME);
  await installStateFile(file, content, { ownedLike, keepsFormer });
  // In case the migration fails.
  await left.note(vm, async () => [file]);
}

/** Null if this host sees the source's own file, is told so, or has an equal one. */
async function nvramToReplace(
  domain: XmlElement,
  { nvram, sharedNvram, declaredShared }: DomainLaunch,
): Promise<string | null> {
  const file = nvramOf(domain);
  if (file === null || nvram === undefined || sharedNvram !== undefined) return null;
  if (!isAbsolute(file) || isDeclaredShared(file, declaredShared)) return null;
  const own = await versionOf(file);
  return own?.identity === nvram.identity || own?.digest === nvram.digest ? null : file;
}
