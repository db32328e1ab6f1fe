#!/usr/bin/env node
/**
 * Changes a cluster on this machine while a VM runs: three hosts bootstrap it, two join as non-voters,
 * the VM migrates to one of them, a voter is killed and replaced, and a host leaves. Prints each command
 * and its output.
 *
 *   node examples/fleet.mjs [FOLDER] [PORT]
 */
import { execFileSync } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { dwcp, Playground } from './playground.mjs';

const hosts = ['host-a', 'host-b', 'host-c'];
const joining = ['host-d', 'host-e'];
const playground = new Playground({
  folder: process.argv[2] ?? 'fleet',
  port: Number(process.argv[3] ?? 7200),
  hosts,
  joining,
});
process.on('SIGINT', stop).on('SIGTERM', stop);
try {
  playground.startVm();
  await playground.start([...hosts, ...joining]);
  await until('the cluster has a leader', () => status().group.leader !== null);
  for (const host of joining) run(host, 'host', 'join', playground.addressOf('host-a'));
  run('host-a', 'vm', 'adopt', 'vm1', '--qmp', playground.qmp);
  await until('host-d is connected', () => isConnected('host-d'));
  run('host-a', 'migrate', 'vm1', '--to', 'host-d');
  console.log('host-c loses power');
  await playground.kill('host-c');
  await until('host-c is missed', () => !isConnected('host-c'));
  run('host-a', 'group', 'replace', 'host-c', 'host-d');
  run('host-a', 'group', 'remove', 'host-e');
  await playground.ended('host-e');
  run('host-b', 'host', 'list');
} finally {
  await stop();
}

function run(host, ...args) {
  console.log(`${host}$ npx dwcp ${args.join(' ')}`);
  console.log(ask(host, ...args));
}

function ask(host, ...args) {
  const config = ['--config', playground.configOf(host)];
  return execFileSync(dwcp, [...args, ...config], { encoding: 'utf8' });
}

function status() {
  return JSON.parse(ask('host-a', 'status', '--json'));
}

function isConnected(host) {
  return status().peers.some(({ id, connected }) => id === host && connected);
}

async function until(what, condition) {
  for (let tries = 0; tries < 120; tries += 1) {
    if (condition()) return;
    await sleep(500);
  }
  throw new Error(`never happened within a minute: ${what}`);
}

async function stop() {
  process.exitCode = (await playground.stop()) ? process.exitCode : 1;
}
