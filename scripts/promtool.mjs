// Finds promtool, which tests alerts, or downloads Debian's into dwcp's cache as qemu.mjs does, and runs it.
// The package is not installed, because that would start a server.
//   node scripts/promtool.mjs test rules monitoring/alerts-test.yml
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { fetched } from './debian-packages.mjs';

const onPath = spawnSync('promtool', ['--version'], { stdio: 'ignore' }).status === 0;
const HINT = 'Put promtool on the PATH.';
const binary = onPath
  ? 'promtool'
  : join(fetched('prometheus', 'prometheus', [], HINT), 'usr/bin/promtool');
process.exit(spawnSync(binary, process.argv.slice(2), { stdio: 'inherit' }).status ?? 1);
