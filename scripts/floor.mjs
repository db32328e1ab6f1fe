// Builds the floor of `bench headline`, if it is stale. Only that benchmark needs it, and asks for it.
import { mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { ensureTools, OPENSSL, root, run, setUpNative, step } from './setup.mjs';

/** Links the addon's own objects, so that the floor's ciphers, hashes and codecs are as fast as dwcp's. */
function buildFloor() {
  const sourcesIn = (directory) =>
    readdirSync(join(root, directory), { recursive: true })
      .filter((name) => name.endsWith('.cc'))
      .map((name) => join(directory, name));
  const objects = ['codec', 'crypto', 'memory', 'qemu']
    .flatMap((name) => sourcesIn(`native/${name}`))
    .map((path) => path.replace(/^native(.*)cc$/, 'native/build/Release/obj.target/dwcp$1o'));
  const [archive, injector] = ['build/peers/native.a', 'build/peers/dwcp-inject'];
  mkdirSync(join(root, 'build/peers'), { recursive: true });
  for (const path of [archive, injector]) rmSync(join(root, path), { force: true });
  // From an archive, the linker takes only what is used.
  run('ar', ['rcsT', archive, ...objects]);
  // The write tracker looks for its helper beside the program.
  symlinkSync('../../native/build/Release/dwcp-inject', join(root, injector));
  const flags = ['-std=c++17', '-O2', '-Wall', '-Wextra', '-Werror', '-pthread', '-Inative'];
  const libraries = [archive, '-l:liblz4.a', '-l:libzstd.a', '-lcrypto', '-ldl'];
  run('g++', [
    ...flags,
    ...sourcesIn('bench/peers/floor'),
    ...libraries,
    '-o',
    'build/peers/floor',
  ]);
}

ensureTools([OPENSSL]);
setUpNative();
step('bench floor', ['bench/peers/floor', 'native'], 'build/peers/floor', buildFloor);
