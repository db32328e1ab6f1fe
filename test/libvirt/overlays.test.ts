import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  RealOverlaySearch,
  refuseUnknownOverlays,
} from '../../src/hypervisors/libvirt/real/overlays.ts';
import { until } from '../util/until.ts';

const NOWHERE = { declared: [], imageDirectories: [] };

test("a known backup overlay does not block a VM's start, unless it has been modified since it was found", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [disk, overlay] = [join(directory, 'disk'), join(directory, 'backup')];
  writeFileSync(disk, '');
  // The magic, the version, and the offset and length of the backing file's name.
  const header = ['514649fb', '00000003', '0000000000000014', '00000004'].join('');
  writeFileSync(overlay, Buffer.concat([Buffer.from(header, 'hex'), Buffer.from('disk')]));
  await assert.rejects(refuseUnknownOverlays('vm', [disk], NOWHERE), /backup is a snapshot/);

  const overlays = new RealOverlaySearch();
  overlays.search('vm', [disk]);
  await until(() => overlays.lastFoundOverlays('vm'), 'the search ends');
  await refuseUnknownOverlays('vm', [disk], NOWHERE, overlays.lastFoundOverlays('vm'));

  const later = new Date(Date.now() + 5000);
  utimesSync(overlay, later, later);
  await assert.rejects(
    refuseUnknownOverlays('vm', [disk], NOWHERE, overlays.lastFoundOverlays('vm')),
    /is a snapshot/,
  );
});
