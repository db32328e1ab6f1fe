import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkSnapshotFiles } from '../../src/hypervisors/libvirt/real/snapshot-files.ts';

const CREATED_SEC = 1_700_000_000;

test("a snapshot's memory file must exist, and must not be left from an earlier snapshot", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-snapshot-files-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'memory');
  const xml = `<domainsnapshot><creationTime>${CREATED_SEC}</creationTime><memory snapshot='external' file='${file}'/></domainsnapshot>`;
  const check = () => checkSnapshotFiles({ kind: 'snapshot', name: 's', xml, isCurrent: true });
  await assert.rejects(check(), /is missing/);
  writeFileSync(file, '');
  utimesSync(file, CREATED_SEC - 3_600, CREATED_SEC - 3_600);
  await assert.rejects(check(), /is older than the snapshot/);
  utimesSync(file, CREATED_SEC + 2, CREATED_SEC + 2);
  await check();
});
