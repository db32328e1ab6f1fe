/** Looks for what a domain needs of this host and of its libvirt. */
import { access, constants, readdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type {
  FindUnmetNeeds,
  HostNeed,
  LibvirtNeed,
  Need,
  UnmetNeed,
} from '../../../ports/vmm/needs.ts';
import { QEMU_USER_PLACEHOLDER } from '../../../protocols/libvirt/needs.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { readTextOrEmpty } from '../../process/find.ts';
import { findUnmetHostNeeds, findUnmetNeeds, isHostNeed } from '../../vmm/host/needs.ts';
import { openChannel } from './daemon.ts';
import { hookFileOf } from './hook.ts';
import { libvirtRootOf } from './installation.ts';
import { LibvirtResources } from './resources.ts';

export function realFindUnmetNeeds(socket: string): FindUnmetNeeds {
  return (needs, done) =>
    completeFromPromise(async () => {
      const libvirt = await toPromise<LibvirtResources>((opened) =>
        openChannel(socket, (channel) => new LibvirtResources(channel), opened),
      );
      return findAllUnmetNeeds(needs, libvirt, socket).finally(() => libvirt.close());
    }, done);
}

async function findAllUnmetNeeds(
  needs: readonly Need[],
  libvirt: LibvirtResources,
  socket: string,
): Promise<readonly UnmetNeed[]> {
  const libvirtNeeds = needs.filter((need): need is LibvirtNeed => !isHostNeed(need));
  const unmetLibvirtNeeds = await findUnmetNeeds(libvirtNeeds, (need) => libvirt.find(need));
  // A libvirt in a container has other files and interfaces than the agent.
  if (libvirtRootOf(socket) !== '') return unmetLibvirtNeeds;
  const unmetHostNeeds = await findUnmetHostNeeds([
    ...(await resolveQemuUserPlaceholders(needs.filter(isHostNeed), libvirt)),
    ...libvirt.bridgeNeeds,
  ]);
  const mayHookMeetNeeds = unmetHostNeeds.length > 0 && (await hasOtherQemuHook(socket));
  return [
    ...unmetLibvirtNeeds,
    ...unmetHostNeeds.map((each) => ({ ...each, isUncertain: mayHookMeetNeeds })),
  ];
}

async function resolveQemuUserPlaceholders(
  needs: readonly HostNeed[],
  libvirt: LibvirtResources,
): Promise<readonly HostNeed[]> {
  const isWrittenByQemu = (need: HostNeed): boolean =>
    need.kind === 'file' && need.writer === QEMU_USER_PLACEHOLDER;
  // By default libvirt itself gives the images to that user.
  const isDynamicOwnershipOff = /^\s*dynamic_ownership\s*=\s*0/m.test(
    readTextOrEmpty('/etc/libvirt/qemu.conf'),
  );
  const writer =
    isDynamicOwnershipOff && needs.some(isWrittenByQemu)
      ? await libvirt.qemuUidAndGid()
      : undefined;
  return needs.map((need) => (isWrittenByQemu(need) ? { ...need, writer } : need));
}

/** Sites use hooks to activate volumes and to create bridges just before QEMU starts. */
async function hasOtherQemuHook(socket: string): Promise<boolean> {
  const hookFile = hookFileOf(socket);
  const directory = dirname(hookFile);
  for (const name of ['../qemu', ...(await readdir(directory).catch(() => []))]) {
    const file = join(directory, name);
    if (
      file !== hookFile &&
      (await access(file, constants.X_OK).then(
        () => true,
        () => false,
      ))
    )
      return true;
  }
  return false;
}
