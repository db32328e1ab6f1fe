/** The doctor's interface to a machine. Checks use nothing else, so a test can fake any machine. */

import { spawnSync } from 'node:child_process';
import {
  accessSync,
  constants,
  mkdirSync,
  realpathSync,
  rmdirSync,
  statfsSync,
  writeFileSync,
} from 'node:fs';
import { cpus, release } from 'node:os';
import { join } from 'node:path';
import { hugeTmpfsProblem } from '../../hypervisors/qemu/direct/huge-pages.ts';
import { probeWriteTracking, type RdmaPorts, rdmaPorts } from '../../native.ts';
import type { KernelTrackingBackend } from '../../ports/memory.ts';
import { HOST_FILES, type HostFiles } from '../../system/host-files.ts';
import { nullOnError } from '../../util/errors.ts';

const SUBPROCESS_TIMEOUT_MS = 5_000;

export interface DoctorHost extends HostFiles {
  readonly nodeVersion: string;
  /** The version of Node's OpenSSL, which encrypts the links. */
  readonly opensslVersion: string;
  readonly kernelRelease: string;
  readonly isRoot: boolean;
  readonly cpuModels: readonly string[];
  /** Follows all links. A path that does not exist stays as it is. */
  realPath(path: string): string;
  /** Checks for both read and write access. */
  access(path: string): 'usable' | 'denied' | 'absent';
  run(program: ProgramInvocation): ProgramResult;
  /**
   * The free space and type of the file system that contains `path`, or null if the path does not
   * exist.
   */
  fileSystem(path: string): FileSystemStats | null;
  /** Tests a method of dirty page tracking. Throws the kernel's error if it does not work. */
  tryWriteTracking(backend: KernelTrackingBackend | 'outside'): void;
  /** Tries a tmpfs with huge pages, as for a VM's RAM. Returns null on success, otherwise the reason. */
  whyHugeTmpfsFails(): string | null;
  /** The ports that the RDMA libraries see. The kernel may have more. */
  rdmaPorts(): RdmaPorts;
  /**
   * Creates, freezes and removes a cgroup under `parent`. Returns null on success, otherwise the
   * errno name.
   */
  whyCgroupFreezeFails(parent: string): string | null;
}

export interface ProgramInvocation {
  readonly command: string;
  readonly args: readonly string[];
  readonly input?: string;
  readonly environment?: Readonly<Record<string, string>>;
}

export interface ProgramResult {
  /** The program exited in time with status 0. */
  readonly succeeded: boolean;
  readonly stdout: string;
  readonly stderr: string;
}

export interface FileSystemStats {
  readonly freeBytes: number;
  readonly type: number;
}

export function thisHost(): DoctorHost {
  return {
    nodeVersion: process.version,
    opensslVersion: process.versions.openssl,
    kernelRelease: release(),
    isRoot: process.getuid?.() === 0,
    cpuModels: cpus().map((cpu) => cpu.model),
    ...HOST_FILES,
    realPath: (path) => nullOnError(() => realpathSync(path)) ?? path,
    access: accessOf,
    run: runProgram,
    fileSystem: (path) =>
      nullOnError(() => {
        const { bavail, bsize, type } = statfsSync(path);
        return { freeBytes: bavail * bsize, type };
      }),
    tryWriteTracking: probeWriteTracking,
    whyHugeTmpfsFails: hugeTmpfsProblem,
    rdmaPorts,
    whyCgroupFreezeFails,
  };
}

function accessOf(path: string): 'usable' | 'denied' | 'absent' {
  try {
    accessSync(path, constants.R_OK | constants.W_OK);
    return 'usable';
  } catch (error) {
    return errnoOf(error) === 'ENOENT' ? 'absent' : 'denied';
  }
}

/** Runs a program with a timeout, so that a hanging program cannot hang the doctor. */
function runProgram(program: ProgramInvocation): ProgramResult {
  const result = spawnSync(program.command, program.args, {
    encoding: 'utf8',
    timeout: SUBPROCESS_TIMEOUT_MS,
    killSignal: 'SIGKILL',
    input: program.input ?? '',
    env: { ...process.env, ...program.environment },
  });
  const succeeded = result.error === undefined && result.status === 0;
  return { succeeded, stdout: result.stdout ?? '', stderr: result.stderr ?? '' };
}

function whyCgroupFreezeFails(parent: string): string | null {
  const group = join(parent, `dwcp-doctor-${process.pid}`);
  try {
    mkdirSync(group);
  } catch (error) {
    return errnoOf(error);
  }
  try {
    writeFileSync(join(group, 'cgroup.freeze'), '1');
    return null;
  } catch (error) {
    return errnoOf(error);
  } finally {
    rmdirSync(group);
  }
}

function errnoOf(error: unknown): string {
  return (error as NodeJS.ErrnoException).code ?? String(error);
}
