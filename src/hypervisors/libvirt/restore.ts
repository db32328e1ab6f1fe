/** Brings back a domain that was saved while it was parked. It comes back parked, but not frozen. */
import type { DomainId, LibvirtConnection, ProcessId } from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import { definitionChecksum, writableFilesOfSpec } from '../../protocols/libvirt/definition.ts';
import { DwcpError } from '../../util/errors.ts';
import { call, type Steps } from '../../util/steps.ts';
import { DEFINITION_XML_FLAGS } from './changed-definition.ts';
import { updateRecord } from './job.ts';

/** The log must have proven that nobody has run the VM since. After a failure the domain is off. */
export function* restoreMemory(
  { savedMemories, memoryFiles }: Pick<LibvirtDriverHost, 'savedMemories' | 'memoryFiles'>,
  libvirt: LibvirtConnection,
  domain: DomainId,
): Steps<void> {
  const definition = yield* call<string>((done) => libvirt.xml(domain, DEFINITION_XML_FLAGS, done));
  const files = writableFilesOfSpec({ xml: definition, uuid: domain.uuid });
  const lastWriteMs = yield* call<number>((done) => memoryFiles.lastWriteMs(files, done));
  const saved = savedMemories.get(domain.name);
  if (saved?.stage !== 'saved')
    throw new DwcpError('ERR_DWCP_GUEST_STATE', 'an earlier start has used it');
  if (definitionChecksum(definition) !== saved.definitionChecksum)
    throw new DwcpError('ERR_DWCP_GUEST_STATE', 'the domain was edited since');
  // The log knows nothing of an operator's qemu-img or fsck.
  if (lastWriteMs > (saved.lastWriteMs ?? Infinity))
    throw new DwcpError('ERR_DWCP_GUEST_STATE', 'its disks were written since');
  savedMemories.write({ ...saved, stage: 'restoring' });
  yield* call<void>((done) => libvirt.restorePaused(savedMemories.pathOf(domain), done));
}

/** For every QEMU that dwcp takes control of, whoever has started it. */
export function useUpSavedMemory(host: LibvirtDriverHost, id: DomainId, qemu: ProcessId): void {
  const saved = host.savedMemories.get(id.name);
  if (saved?.stage === 'restoring') {
    const { parkingRecord } = host.process(qemu).storage;
    parkingRecord.write({ wasRunning: saved.wasRunning, isReleased: false, isRestored: true });
    updateRecord(host, id, { isPausedSinceRestore: true });
  }
  host.savedMemories.discard(id.name);
}
