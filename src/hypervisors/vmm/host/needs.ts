/** Looks for what a VM needs of this host's operating system. Changes nothing. */

import type {
  AddressNeed,
  FileNeed,
  HostNeed,
  InterfaceNeed,
  Need,
  NeedsCheckOccasion,
  UnmetNeed,
} from '../../../ports/vmm/needs.ts';
import { checkUnmetNeeds } from '../../../protocols/vmm/admission.ts';
import { DwcpError } from '../../../util/errors.ts';
import { openFdPathsOf } from '../../process/find.ts';
import { isHang, storage } from '../../storage/storage.ts';
import { descriptorsByInodeKey, inodeKeyOf } from '../disks/contents/lost-files.ts';
import { accountNamed, findUnwritableFiles, formatNamedId } from './account.ts';
import { localListenAddressFor } from './addresses.ts';
import { findLinkByName, type IpLink, readLinks } from './iproute.ts';
import { isPortTaken } from './tcp-ports.ts';

/** Null if the need is met. */
export type NeedProblem = Pick<UnmetNeed, 'problem' | 'hint'> | null;

const NEEDS_MAX = 1_024;
const HOST_NEED_KINDS: ReadonlySet<string> = new Set<HostNeed['kind']>([
  'file',
  'bridge',
  'interface',
  'address',
  'user',
]);
const MISSING_FILE_HINTS: Readonly<Record<FileNeed['use'], string>> = {
  disk: 'Mount or activate its storage on that host.',
  disc: 'Put the disc on that host, or eject it.',
  file: 'Put the file on that host.',
  directory: 'Create the directory on that host.',
};

export function isHostNeed(need: Need): need is HostNeed {
  return HOST_NEED_KINDS.has(need.kind);
}

export async function requireHostNeedsMet(
  needs: readonly HostNeed[],
  occasion: NeedsCheckOccasion,
): Promise<void> {
  checkUnmetNeeds(await findUnmetHostNeeds(needs), occasion);
}

export async function findUnmetHostNeeds(
  needs: readonly HostNeed[],
): Promise<readonly UnmetNeed[]> {
  const hasInterfaceNeeds = needs.some(({ kind }) => kind === 'bridge' || kind === 'interface');
  const links = hasInterfaceNeeds ? await readLinks() : [];
  return findUnmetNeeds(needs, async (need) => {
    if (need.kind === 'file') return checkFileNeed(need);
    if (need.kind === 'address') return checkAddressNeed(need);
    return need.kind === 'user' ? checkUserNeed(need.name) : checkInterfaceNeed(need, links);
  });
}

export async function findUnmetNeeds<N extends Need>(
  needs: readonly N[],
  find: (need: N) => Promise<NeedProblem>,
): Promise<readonly UnmetNeed[]> {
  if (needs.length > NEEDS_MAX) {
    throw new DwcpError(
      'ERR_DWCP_UNSUPPORTED',
      `the VM names more than ${NEEDS_MAX} files and networks`,
      { hint: 'Shorten its backing chains.' },
    );
  }
  const unmet: UnmetNeed[] = [];
  for (const need of needs) {
    const needProblem = await find(need);
    if (needProblem !== null) unmet.push({ need, ...needProblem });
  }
  return unmet;
}

async function checkFileNeed({ path, use, writer, openInPid }: FileNeed): Promise<NeedProblem> {
  const makeProblem = (state: string, hint = MISSING_FILE_HINTS[use]): NeedProblem => ({
    problem: `the ${use} ${path} ${state}`,
    hint,
  });
  const errno = await storage.stat(path).then(
    () => null,
    (error: NodeJS.ErrnoException) => {
      if (isHang(error)) throw error;
      return error.code;
    },
  );
  // On NFS with root_squash, QEMU's user may see what the agent may not.
  if (errno === 'EACCES') return null;
  if (errno !== null)
    return makeProblem(errno === 'ENOENT' ? 'is missing' : `is unusable (${errno})`);
  const openFiles = openInPid === undefined ? null : openFdPathsOf(openInPid);
  if (openFiles !== null && !(await descriptorsByInodeKey(openFiles)).has(await inodeKeyOf(path)))
    return makeProblem('was replaced after QEMU opened it');
  const account = writer && process.geteuid?.() === 0 ? await accountNamed(writer) : null;
  if (account === null) return null;
  const { user, group } = account;
  const { groups } = (user.name && (await accountNamed(user.name))) || account;
  const ids = { uid: user.id, gid: group.id, groups: groups.map(({ id }) => id) };
  if ((await findUnwritableFiles(ids, '/', [path])).length === 0) return null;
  return makeProblem(
    `is not writable for QEMU's user ${formatNamedId(user)}`,
    'Give that user the same number on all hosts, and access to the file.',
  );
}

function checkInterfaceNeed(
  { kind, name, tap }: InterfaceNeed,
  links: readonly IpLink[],
): NeedProblem {
  const hint = `Create ${name} on that host.`;
  if (!links.some(({ ifname, altnames }) => ifname === name || altnames?.includes(name)))
    return { problem: `the ${kind} ${name} is missing`, hint };
  if (tap === undefined) return null;
  const link = findLinkByName(links, tap);
  const isConnected = kind === 'bridge' ? link?.master !== undefined : link !== undefined;
  return isConnected ? null : { problem: `the VM's tap ${tap} is no longer on ${name}`, hint };
}

async function checkAddressNeed({ host, ports }: AddressNeed): Promise<NeedProblem> {
  if ((await localListenAddressFor(host)) !== host) {
    return {
      problem: `the address ${host}, on which the VM listens, is missing`,
      hint: 'Let the VM listen on an address that every host has, such as 127.0.0.1.',
    };
  }
  const busyPort = ports.find((port) => isPortTaken(host, port));
  if (busyPort === undefined) return null;
  return {
    problem: `the TCP port ${busyPort} is in use`,
    hint: 'Free it, or give the VM another port.',
  };
}

async function checkUserNeed(name: string): Promise<NeedProblem> {
  if ((await accountNamed(name)) !== null) return null;
  return {
    problem: `the user ${name} is missing`,
    hint: 'Create it with the same number on all hosts.',
  };
}
