/** Decides which account a VM from another host gets on this one. */
import type { Confinement } from '../../../ports/qemu/process-setup.ts';
import type { Account, NamedId } from '../../../ports/vmm/account.ts';
import type { QemuAllowed } from '../../../ports/vmm/host.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shellQuote } from '../../../util/shell.ts';
import {
  accountNamed,
  formatNamedId,
  type GetentDatabase,
  lookUpEntries,
  resolveAccountNames,
} from '../../vmm/host/account.ts';

/**
 * Returns the account to which QEMU must drop, or null if it keeps the agent's. Rejects with
 * `ERR_DWCP_INCOMPATIBLE` unless this host has the same account and allows it.
 */
export async function admitAccount(
  vm: string,
  { account, isAgentsAccount }: Confinement,
  allowed: QemuAllowed = {},
): Promise<Account | null> {
  const agentUid = process.geteuid?.() ?? 0;
  if (account === null && !allowed.users) return null;
  const [agentAccount = { id: agentUid, name: null }] = await lookUpEntries('passwd', [agentUid]);
  const isAgentUserOnBothHosts =
    isAgentsAccount && agentAccount.name !== null && agentAccount.name === account?.user.name;
  if (account === null || isAgentUserOnBothHosts || isSameIdAndName(agentAccount, account.user)) {
    checkUser(vm, agentAccount, allowed);
    return null;
  }
  const { user, group, groups } = account;
  checkUser(vm, user, allowed);
  if (agentUid !== 0) {
    const what = `"${vm}" runs as user ${formatNamedId(user)}, but this host's agent runs as ${formatNamedId(agentAccount)} and cannot start QEMU as another user`;
    throw incompatibleAccountError(what, "Run the agent as root, or as the VM's user.");
  }
  const localAccount = await resolveAccountNames({
    uid: user.id,
    gid: group.id,
    groups: groups.map(({ id }) => id),
  });
  await checkSameIdAndName(vm, 'passwd', user, localAccount.user);
  const localGroups = [localAccount.group, ...localAccount.groups];
  for (const [index, wanted] of [group, ...groups].entries()) {
    await checkSameIdAndName(vm, 'group', wanted, localGroups[index] as NamedId);
  }
  await checkGroups(vm, account, allowed);
  return account;
}

function isSameIdAndName(one: NamedId, other: NamedId): boolean {
  return one.id === other.id && one.name === other.name;
}

function isListed(list: readonly string[], { id, name }: NamedId): boolean {
  return list.some((entry) => entry === name || entry === String(id));
}

function checkUser(vm: string, user: NamedId, { users }: QemuAllowed): void {
  if (!users || isListed(users, user)) return;
  const what = `"${vm}" would run as user ${formatNamedId(user)}, which this host does not allow`;
  throw incompatibleAccountError(
    what,
    "Add the user to qemu.allow.users in this host's configuration.",
  );
}

/** A list of users would mean little if a peer could add any group, such as `disk`. */
async function checkGroups(vm: string, account: Account, allowed: QemuAllowed): Promise<void> {
  if (!allowed.users && !allowed.groups) return;
  const { user, group, groups } = account;
  const defaultAccount = user.name === null ? null : await accountNamed(user.name);
  const disallowedGroup = [group, ...groups].find(
    (each) =>
      !isListed(allowed.groups ?? [], each) &&
      !defaultAccount?.groups.some(({ id }) => id === each.id),
  );
  if (disallowedGroup === undefined) return;
  const what = `"${vm}" would run in group ${formatNamedId(disallowedGroup)}, of which ${formatNamedId(user)} is no member on this host`;
  throw incompatibleAccountError(
    what,
    'Add the user to that group, or the group to qemu.allow.groups.',
  );
}

/** Both must match: shared storage goes by the number, and people go by the name. */
async function checkSameIdAndName(
  vm: string,
  database: GetentDatabase,
  wanted: NamedId,
  localEntry: NamedId,
): Promise<void> {
  if (isSameIdAndName(wanted, localEntry)) return;
  const kind = database === 'passwd' ? 'user' : 'group';
  const what = `"${vm}" runs with ${kind} ${formatNamedId(wanted)}, but on this host`;
  const renumberHint = `Give the ${kind} the same name and number on both hosts, or restart the VM with one that has.`;
  if (localEntry.name !== null)
    throw incompatibleAccountError(
      `${what} ${localEntry.id} is the ${kind} ${localEntry.name}`,
      renumberHint,
    );
  const [sameNameEntry] = await lookUpEntries(database, [wanted.name ?? wanted.id]);
  if (sameNameEntry !== undefined)
    throw incompatibleAccountError(`${what} it has the number ${sameNameEntry.id}`, renumberHint);
  const createCommand = kind === 'user' ? 'useradd --system --uid' : 'groupadd --system --gid';
  throw incompatibleAccountError(
    `${what} there is no such ${kind}`,
    `Create it on the destination: ${createCommand} ${wanted.id} ${shellQuote(wanted.name ?? '')}`,
  );
}

function incompatibleAccountError(what: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', what, { hint });
}
