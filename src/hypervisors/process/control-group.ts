/**
 * Gives every VM that this host starts its own cgroup. A child inherits its parent's cgroup, so a
 * service manager that stops the agent would otherwise kill the VMs too.
 */
import { mkdirSync, readdirSync, readFileSync, rmdirSync, writeFile } from 'node:fs';
import { dirname, join } from 'node:path';
import { nullOnError } from '../../util/errors.ts';
import { allPids } from './find.ts';
import { requestScope, wasBootedWithSystemd } from './systemd-scope.ts';

/** The parent of the VMs' cgroups on a host without systemd, directly under the cgroup v2 root. */
const GUESTS_CGROUP_NAME = 'dwcp-guests';
const POLL_INTERVAL_MS = 5;
const SYSTEMD_SCOPE_POLLS_MAX = 1_000;

let lastCgroupMoveProblem: string | null = null;

/** Why the most recently started VM could not leave the agent's cgroup; null if that VM is safe. */
export function whyVmSharesAgentCgroup(): string | null {
  return lastCgroupMoveProblem;
}

/**
 * Moves a process and its threads out of the agent's cgroup. If that fails the VM still runs, and
 * {@link whyVmSharesAgentCgroup} gives the reason.
 */
export function moveOutOfAgentCgroup(pid: number, done: () => void): void {
  const finish = (problem: string | null): void => {
    // If the agent is in the root cgroup, a failed move is harmless: no service manager kills that
    // cgroup.
    lastCgroupMoveProblem = cgroupPathOf('self') === '/' ? null : problem;
    done();
  };
  if (wasBootedWithSystemd()) enterSystemdScope(pid, finish);
  else enterGuestCgroup(pid, finish);
}

/**
 * Waits until the process is in its systemd scope, because memory stays charged to the cgroup in
 * which it was first touched.
 */
function enterSystemdScope(pid: number, finish: (problem: string | null) => void): void {
  // The timestamp keeps the name unique if an old scope outlives its process and the PID is reused.
  const unit = `dwcp-guest-${pid}-${Date.now().toString(36)}.scope`;
  const poll = (polls: number): void => {
    // /proc/PID/cgroup has one line per cgroup hierarchy. Searching all lines covers cgroup v1 too.
    const groups = readProcCgroupFile(pid);
    if (groups === null || groups.includes(`/${unit}`)) finish(null);
    else if (polls === SYSTEMD_SCOPE_POLLS_MAX) finish(`systemd did not move the VM into ${unit}`);
    else setTimeout(poll, POLL_INTERVAL_MS, polls + 1);
  };
  requestScope(unit, pid, (problem) => {
    if (problem === null || readProcCgroupFile(pid) === null) poll(0);
    else finish(problem);
  });
}

function enterGuestCgroup(pid: number, finish: (problem: string | null) => void): void {
  try {
    const group = createGuestCgroup(pid);
    if (group === null) return void setImmediate(finish, 'this host has no cgroup v2');
    // Enable per-VM memory accounting. On a host without the memory controller this fails
    // harmlessly.
    writeFile(join(dirname(group), 'cgroup.subtree_control'), '+memory', () => {
      // The write is asynchronous, because the kernel is slow to move a process.
      writeFile(join(group, 'cgroup.procs'), String(pid), (error) => {
        finish(error === null || error.code === 'ESRCH' ? null : describeFailure(error));
      });
    });
  } catch (error) {
    setImmediate(finish, describeFailure(error as NodeJS.ErrnoException));
  }
}

/** The cgroup v2 path of a process. Null when the process is gone or the host lacks cgroup v2. */
export function cgroupPathOf(pid: number | 'self'): string | null {
  return /^0::(.*)$/m.exec(readProcCgroupFile(pid) ?? '')?.[1] ?? null;
}

export function isInGuestScope(pid: number): boolean {
  return readProcCgroupFile(pid)?.includes(':/machine.slice/dwcp-guest-') === true;
}

function readProcCgroupFile(pid: number | 'self'): string | null {
  return nullOnError(() => readFileSync(`/proc/${pid}/cgroup`, 'utf8'));
}

/** Where cgroup v2 is mounted; null where it is not. */
export function cgroupMountPoint(): string | null {
  return /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1] ?? null;
}

function createGuestCgroup(pid: number): string | null {
  const root = cgroupMountPoint();
  if (root === null) return null;
  const groups = join(root, GUESTS_CGROUP_NAME);
  const group = join(groups, String(pid));
  mkdirSync(group, { recursive: true });
  removeEmptyCgroups(groups);
  return group;
}

/**
 * Removes the cgroups of VMs that have ended. The kernel refuses to remove a cgroup that has a
 * process.
 */
function removeEmptyCgroups(groups: string): void {
  const names = readdirSync(groups);
  const livePids = new Set(allPids());
  for (const name of names) {
    // Skip live processes: they may be about to enter their cgroup.
    if (!/^\d+$/.test(name) || livePids.has(Number(name))) continue;
    try {
      rmdirSync(join(groups, name));
    } catch {
      // A VM still runs in this cgroup.
    }
  }
}

function describeFailure({ code, path }: NodeJS.ErrnoException): string {
  return `${path ?? GUESTS_CGROUP_NAME}: ${code}`;
}
