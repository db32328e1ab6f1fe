#!/usr/bin/env node
/**
 * Three agents and a Linux VM on this machine, to try the commands on:
 *
 *   node examples/three-hosts.mjs [FOLDER] [PORT]
 *
 * Keys, configurations and data go into FOLDER (default ./three-hosts). Nine ports are used, starting at
 * PORT (default 7100). Ctrl-C stops the agents and the VM, wherever it runs by then, and removes FOLDER.
 */
import { Playground } from './playground.mjs';

const hosts = ['host-a', 'host-b', 'host-c'];
const folder = process.argv[2] ?? 'three-hosts';
const playground = new Playground({ folder, port: Number(process.argv[3] ?? 7100), hosts });
process.on('SIGINT', stop).on('SIGTERM', stop);
playground.startVm();
if (!(await playground.start(hosts))) await stop();
console.log(`agents: ${hosts.map((host) => playground.configOf(host)).join(' ')}
VM: ${playground.qmp}; it counts in ${playground.serial}
Ctrl-C ends all of it.`);

async function stop() {
  process.exit((await playground.stop()) ? 0 : 1);
}
