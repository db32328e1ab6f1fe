/**
 * Collects the evidence against the demo's lying host, and saves it in a directory that is kept
 * after the demo.
 */
import { copyFileSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { checkEvidence, EVIDENCE_DIRECTORY } from '../../actors/pbft/evidence.ts';
import type { DemoCluster, DemoClusterOptions } from '../../lab/cluster.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { DiskStorage } from '../../storage/records.ts';
import { DwcpError } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';

const EVIDENCE_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 200;

export interface Accusation {
  readonly accused: string;
  readonly offence: string;
  /** The files with which `dwcp evidence check FILE --ca CA-FILE` can confirm the verdict. */
  readonly evidence: { readonly file: string; readonly caFile: string };
}

const LYING_HOST = 'd';
const LYING_AGENT_SCRIPT = fileURLToPath(new URL('lying-agent.js', import.meta.url));

/** Cluster options for four agents, one of which runs `lying-agent.ts` instead of `dwcp`. */
export const LIAR_CLUSTER_OPTIONS: Pick<DemoClusterOptions, 'nodes' | 'program'> = {
  nodes: ['a', 'b', 'c', LYING_HOST],
  program: (node) => (node === LYING_HOST ? LYING_AGENT_SCRIPT : null),
};

/** Waits for an honest host's evidence, and verifies the evidence as `dwcp evidence check` would. */
export async function waitForAccusation({ directory, dataDirs }: DemoCluster): Promise<Accusation> {
  const [dataDir = ''] = dataDirs;
  const clusterCaFile = join(directory, 'a', 'ca.pem');
  const text = await waitForFirstEvidence(dataDir);
  const { accused, offence } = checkEvidence(text, readFileSync(clusterCaFile, 'utf8'));
  const evidenceDirectory = mkdtempSync(join(tmpdir(), 'dwcp-evidence-'));
  const [file, caFile] = [
    join(evidenceDirectory, `${accused}.json`),
    join(evidenceDirectory, 'ca.pem'),
  ];
  writeFileSync(file, `${text}\n`);
  copyFileSync(clusterCaFile, caFile);
  return { accused, offence, evidence: { file, caFile } };
}

async function waitForFirstEvidence(dataDir: string): Promise<string> {
  const disk = new NodeDisk(dataDir, { openFilesMax: 0 });
  const storage = new DiskStorage(disk);
  const deadlineMs = performance.now() + EVIDENCE_TIMEOUT_MS;
  try {
    while (performance.now() < deadlineMs) {
      const [first] = await toPromise<readonly StoredRecord[]>((done) =>
        storage.list(EVIDENCE_DIRECTORY, done),
      );
      if (first !== undefined) return new TextDecoder().decode(first.value);
      await delay(POLL_INTERVAL_MS);
    }
  } finally {
    await toPromise<void>((done) => disk.close(done));
  }
  throw new DwcpError(
    'ERR_DWCP_TIMEOUT',
    'the demo failed: its host d deliberately lies to the other hosts, but host a recorded no proof of that in time',
    {
      hint: 'The log of the agents above says what happened.',
    },
  );
}
