/**
 * A Linux guest with a key-value server, most of whose memory holds files and values. Its client
 * runs on the third host, checks every answer, and so sees the downtime.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { runScript } from '../../../src/lab/linux-guest.ts';
import { assert } from '../../../src/util/assert.ts';
import { clientObserver } from '../key-value/client-observer.ts';
import { realFiles } from '../key-value/guest-content.ts';
import type { LoadPlan } from '../key-value/guest-load.ts';
import { LoadProcess } from '../key-value/load-process.ts';
import { sourceOf, versionOf } from './cache.ts';
import { linuxDomain } from './linux-domain.ts';
import { type Guest, saveOnce } from './saved-guest.ts';

const MIB = 2 ** 20;
const SERVER = { host: '10.77.0.100', port: 6000 };
const LOAD = { seed: 1, operationsPerSec: 200, writeShare: 0.25 };
/** The seed is fixed, so that every VM has the same programs and documents. */
const IMAGE_SEED = 1;
const FILE_SHARE = 0.4;
const FREE_SHARE = 0.08;
/** The free memory that keeps the guest's kernel from reclaiming. */
const FREE_BYTES_MIN = 24 * MIB;
const WARM_UP_MS = 3_000;
const NETWORK_CARD = `<interface type='bridge'>
      <mac address='52:54:00:0d:5c:70'/>
      <source bridge='br0'/>
      <model type='virtio'/>
      <driver name='qemu'/>
      <rom enabled='no'/>
    </interface>`;

export function keyValueGuest(memoryBytes: number): Guest {
  const name = `key-value-${memoryBytes / MIB}`;
  return async (site, onNote) => {
    const { kernel, initrd } = JSON.parse(await runScript('guests/linux.mjs', 'kv'));
    const xml = linuxDomain({
      name,
      memoryBytes,
      kernel,
      initrd,
      commandLine: `panic=-1 dwcp.ip=${SERVER.host}`,
      more: `<cpu mode='maximum'/>
  <memoryBacking><source type='file'/><access mode='shared'/></memoryBacking>`,
      devices: NETWORK_CARD,
    });
    const enterClient = ['nsenter', `--net=${site.third.file('/proc/1/ns/net')}`, '--'];
    // The client derives the values that it expects from this machine's files.
    const ingredients = [
      realFiles(IMAGE_SEED).map(versionOf),
      ['./key-value.js', '../key-value/guest-load.js', '../key-value/guest-content.js'].map(
        (path) => sourceOf(new URL(path, import.meta.url)),
      ),
    ];
    const fill = async (boot: () => Promise<unknown>, directory: string): Promise<void> => {
      await boot();
      await fillServer(enterClient, loadIn(directory), memoryBytes);
    };
    const directory = await saveOnce(site, { name, xml, ingredients, fill }, onNote);
    const createObserver = () => clientObserver(loadIn(directory), enterClient);
    return { name, memoryBytes, xml, directory, dataPath: 'direct', createObserver };
  };
}

function loadIn(directory: string): LoadPlan {
  const [versionsPath, listPath] = [join(directory, 'versions'), join(directory, 'files')];
  return { type: 'load', at: SERVER, ...LOAD, versionsPath, listPath };
}

async function fillServer(
  enterClient: readonly string[],
  load: LoadPlan,
  memoryBytes: number,
): Promise<void> {
  const { at, seed, listPath } = load;
  writeFileSync(load.versionsPath, '[]');
  const client = new LoadProcess(enterClient);
  try {
    const filled = await client.ask({
      type: 'fill',
      at,
      seed,
      imageSeed: IMAGE_SEED,
      listPath,
      fileBytes: Math.floor(memoryBytes * FILE_SHARE),
      freeBytesLeft: Math.max(FREE_BYTES_MIN, memoryBytes * FREE_SHARE),
    });
    assert(filled.type === 'filled', 'the guest was filled');
    await client.ask(load);
    await delay(WARM_UP_MS);
    const { fault } = await client.report();
    assert(fault === null, `the guest holds what was written: ${fault}`);
    await client.end();
  } finally {
    client.kill();
  }
}
