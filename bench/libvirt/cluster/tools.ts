/**
 * What the hosts of all labs have in common, built once and kept in the user's cache. libvirt accepts
 * the result of an earlier probe of QEMU, which takes seconds, while the emulator's file is the same.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { demoQemu } from '../../../src/cli/demo/linux-guest.ts';
import { checkout } from '../../harness.ts';

export const SOURCES: string = join(checkout, 'bench/libvirt/cluster');
/** Where a host sees the tools and a downloaded QEMU. QEMU's user cannot enter root's home. */
export const TOOLS = '/run/lab/tools';
const DOWNLOADED = '/run/lab/qemu';
const CAPABILITIES = 'var/cache/libvirt/qemu/capabilities';

export interface Tools {
  /** Pairs of a directory of this machine and its path on a host. */
  readonly mounts: readonly string[];
  /** Gives the host with these files the result of an earlier probe, if there is one. */
  lendCapabilities(files: string): void;
  keepCapabilities(files: string): void;
}

export async function labTools(): Promise<Tools> {
  const cache = join(process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache'), 'dwcp');
  const { binary, args, env } = await demoQemu();
  const tree = join(cache, 'qemu');
  const variables = Object.entries(env).map(([key, value]) => `export ${key}='${value}'\n`);
  // libvirt passes no arguments of ours, but a downloaded QEMU needs some to find its ROMs.
  const command = [binary, ...args].map((word) => `'${word}'`).join(' ');
  const wrapper = `#!/bin/sh\n${variables.join('')}exec ${command} "$@"\n`;
  const shim = join(SOURCES, 'as-nfs.cc');
  const hash = createHash('sha256').update(wrapper).update(readFileSync(shim));
  hash.update(execFileSync('libvirtd', ['--version']));
  const directory = join(cache, 'libvirt-lab', hash.digest('hex').slice(0, 16));
  makeOnce(directory, (making) => {
    const inside = wrapper.replaceAll(`${tree}/`, `${DOWNLOADED}/`);
    writeFileSync(join(making, 'qemu-system-x86_64'), inside, { mode: 0o755 });
    execFileSync('g++', ['-shared', '-fPIC', '-o', join(making, 'as-nfs.so'), shim]);
  });
  const probed = join(directory, 'capabilities');
  return {
    mounts: [directory, TOOLS, ...(binary.startsWith(`${tree}/`) ? [tree, DOWNLOADED] : [])],
    lendCapabilities(files) {
      if (existsSync(probed)) cpSync(probed, join(files, CAPABILITIES), { recursive: true });
    },
    keepCapabilities(files) {
      const own = join(files, CAPABILITIES);
      if (existsSync(own)) makeOnce(probed, (making) => cpSync(own, making, { recursive: true }));
    },
  };
}

/** The directory appears whole or not at all, even if several labs start at once. */
function makeOnce(directory: string, fill: (making: string) => void): void {
  if (existsSync(directory)) return;
  mkdirSync(join(directory, '..'), { recursive: true });
  const making = mkdtempSync(`${directory}.`);
  try {
    chmodSync(making, 0o755);
    fill(making);
    renameSync(making, directory);
  } catch (error) {
    if (!existsSync(directory)) throw error;
  } finally {
    rmSync(making, { recursive: true, force: true });
  }
}
