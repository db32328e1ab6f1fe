#!/usr/bin/env node
/**
 * Writes the Linux guest of docs/tutorial.md into a directory, as `vmlinuz` and `initrd`:
 *
 *   node examples/tutorial/guest.mjs DIRECTORY
 */
import { copyFileSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { buildLinuxGuest } from '../../scripts/guests/linux.mjs';

const directory = process.argv[2];
if (directory === undefined) {
  console.error('usage: node examples/tutorial/guest.mjs DIRECTORY');
  process.exit(2);
}
const { kernel, initrd } = buildLinuxGuest('tutorial');
mkdirSync(directory, { recursive: true });
copyFileSync(kernel, join(directory, 'vmlinuz'));
copyFileSync(initrd, join(directory, 'initrd'));
