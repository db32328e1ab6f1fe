/**
 * A separate control group for every guest that this host starts. A child inherits its parent's group, so a service
 * manager that stops the agent would otherwise kill the guests too.
 */
import { mkdirSync, readdirSync, readFileSync, rmdirSync, writeFile } from 'node:fs';
import { dirname, join } from 'node:path';
import { isManagedBySystemd, requestScope } from './systemd-scope.ts';

/** The parent of the guests' groups, directly under the cgroup v2 root, on a host without systemd. */
const GROUPS = 'dwcp-guests';
const LOOK_EVERY_MS = 5;
const LOOKS_MAX = 1_000;

let refusal: string | null = null;

/** The reason why the latest guest could not leave the agent's group. Null when that guest is safe. */
export function sharedGroup(): string | null {
  return refusal;
}

/**
 * Moves a process and its threads out of the agent's group. A guest that cannot leave still runs.
 * {@link sharedGroup} then gives the reason.
 */
export function leaveOurGroup(pid: number, done: () => void): void {
  const finish = (problem: string | null): void => {
    // The root group is never killed, so a guest may safely stay there.
    refusal = groupOf('self') === '/' ? null : problem;
    done();
  };
  if (isManagedBySystemd()) enterScope(pid, finish);
  else enterOwnGroup(pid, finish);
}

/** Waits until the process is in its scope, because memory stays charged to the group in which it was first touched. */
function enterScope(pid: number, finish: (problem: string | null) => void): void {
  // The time keeps the name unique where a scope outlives the process that gave its pid.
  const unit = `dwcp-guest-${pid}-${Date.now().toString(36)}.scope`;
  const look = (looks: number): void => {
    // Each hierarchy has a line, so this works with cgroup v1 too.
    const groups = groupsOf(pid);
    if (groups === null || groups.includes(`/${unit}`)) finish(null);
    else if (looks === LOOKS_MAX) finish(`systemd did not move the guest into ${unit}`);
    else setTimeout(look, LOOK_EVERY_MS, looks + 1);
  };
  requestScope(unit, pid, (problem) => {
    if (problem === null || groupsOf(pid) === null) look(0);
    else finish(problem);
  });
}

function enterOwnGroup(pid: number, finish: (problem: string | null) => void): void {
  try {
    const group = makeGroup(pid);
    if (group === null) return void setImmediate(finish, 'this host has no cgroup v2');
    // The memory controller gives each guest its own account. A host without that controller refuses, at no harm.
    writeFile(join(dirname(group), 'cgroup.subtree_control'), '+memory', () => {
      // The write is asynchronous, because the kernel is slow to move a process.
      writeFile(join(group, 'cgroup.procs'), String(pid), (error) => {
        finish(error === null || error.code === 'ESRCH' ? null : refused(error));
      });
    });
  } catch (error) {
    setImmediate(finish, refused(error as NodeJS.ErrnoException));
  }
}

/** The cgroup v2 path of a process. Null when the process is gone or the host lacks cgroup v2. */
export function groupOf(pid: number | 'self'): string | null {
  return /^0::(.*)$/m.exec(groupsOf(pid) ?? '')?.[1] ?? null;
}

function groupsOf(pid: number | 'self'): string | null {
  try {
    return readFileSync(`/proc/${pid}/cgroup`, 'utf8');
  } catch {
    return null;
  }
}

/** Where cgroup v2 is mounted; null where it is not. */
export function rootOfGroups(): string | null {
  return /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1] ?? null;
}

function makeGroup(pid: number): string | null {
  const root = rootOfGroups();
  if (root === null) return null;
  const groups = join(root, GROUPS);
  const group = join(groups, String(pid));
  mkdirSync(group, { recursive: true });
  removeEmpty(groups);
  return group;
}

/** Removes the groups of guests that ended. The kernel refuses to remove a group that has a process. */
function removeEmpty(groups: string): void {
  for (const name of readdirSync(groups)) {
    // A process that lives may be about to enter its group.
    if (!/^\d+$/.test(name) || groupOf(Number(name)) !== null) continue;
    try {
      rmdirSync(join(groups, name));
    } catch {
      // A guest runs there.
    }
  }
}

function refused({ code, path }: NodeJS.ErrnoException): string {
  return `${path ?? GROUPS}: ${code}`;
}
