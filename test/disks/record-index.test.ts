/** What writing a paused VM's image records costs, and in which order they become durable. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { SimRecordFiles } from '../../sim/hypervisor/record-files.ts';
import { RecordIndex } from '../../src/hypervisors/vmm/disks/images/record-index.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import type { ImageRecord } from '../../src/ports/vmm/disk-images.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const OK = succeeded(undefined);

function recordOf(vm: string, disk: string, over: Partial<ImageRecord> = {}): ImageRecord {
  const image = { file: `/images/${vm}-${disk}`, format: 'raw', sizeBytes: 4096, writtenMs: 1 };
  return { vm, disk, ...image, state: 'left', epoch: 2, migrationId: 'm', ...over };
}

const seen = (records: ImageRecords) => records.seenThrough({ identityOf: (file) => file });

class WatchedFiles extends SimRecordFiles {
  calls = 0;
  readonly syncs: { readonly names: readonly string[]; readonly done: Completion<void> }[] = [];

  override read(path: string): string {
    this.calls += 1;
    return super.read(path);
  }

  override list(directory: string): readonly string[] {
    this.calls += 1;
    return super.list(directory);
  }

  override sync(paths: readonly string[], done: Completion<void>): void {
    this.syncs.push({ names: paths.map((path) => basename(path).replace(/-\w+/, '')), done });
  }
}

/** Two disks of "db" begin to depart, on a host whose agent has just started. */
function departing(earlier: readonly ImageRecord[]) {
  const files = new WatchedFiles();
  const open = (index = new RecordIndex()): ImageRecords =>
    new ImageRecords('/data', { files, indexOf: () => index });
  const before = open();
  for (const record of earlier) before.write(seen(before).identify(record));
  const records = open();
  records.prepare('db', () => {});
  assert.deepEqual(files.syncs.shift()?.names, ['disks', 'data']);
  files.calls = 0;
  const outcomes: Outcome<void>[] = [];
  const writing = records.writeAll(
    [recordOf('db', 'a'), recordOf('db', 'b')].map(seen(records).identify),
    (outcome) => outcomes.push(outcome),
  );
  const sync = (outcome: Outcome<void> = OK): readonly string[] => {
    const { names, done } = files.syncs.shift() ?? assert.fail('a sync is due');
    done(outcome);
    return names;
  };
  const states = (): string[] =>
    seen(open())
      .recordsOfFiles(['/images/db-a'])
      .map(({ vm, state }) => `${vm} ${state}`);
  return { files, writing, outcomes, sync, states };
}

test("writing a VM's image records does not read the records of other VMs", () => {
  const callsBeside = (vms: number): number => {
    const { files, sync, outcomes } = departing(
      Array.from({ length: vms }, (_, at) => recordOf(`vm${at}`, 'a')),
    );
    sync();
    sync();
    assert.deepEqual(outcomes, [OK]);
    return files.calls;
  };
  assert.equal(callsBeside(100), callsBeside(0));
});

test('new records are synced before they are renamed, and their directory is synced before an old record is deleted', () => {
  const { sync, states, outcomes } = departing([
    recordOf('old', 'a', { file: '/images/db-a', state: 'here', epoch: 1 }),
  ]);
  assert.deepEqual(states(), ['old here']);
  assert.deepEqual(sync(), ['a.json.staged', 'b.json.staged']);
  assert.deepEqual([states(), outcomes], [['db left', 'old here'], []]);
  assert.deepEqual(sync(), ['db']);
  assert.deepEqual([states(), outcomes], [['db left'], [OK]]);
});

test('no record appears if the sync fails or the write is cancelled', () => {
  const full = failed<void>(new DwcpError('ERR_DWCP_STORAGE', 'the disk is full'));
  const failing = departing([]);
  failing.sync(full);
  assert.deepEqual([failing.outcomes, failing.files.texts.size], [[full], 0]);
  const closed = departing([]);
  closed.writing.close();
  closed.sync();
  assert.deepEqual([closed.outcomes, closed.files.texts.size], [[], 0]);
});

test('a second reader of a data directory sees a new record, and no longer sees a record deleted by hand', async (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-index-'));
  context.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'image');
  writeFileSync(file, '');
  const [writer, reader] = [new ImageRecords(directory), new ImageRecords(directory)];
  await toPromise<void>((done) => writer.prepare('db', done));
  assert.deepEqual(seen(reader).recordsOfFiles([file]), []);
  await toPromise<void>((done) =>
    writer.writeAll([seen(writer).identify(recordOf('db', 'a', { file }))], done),
  );
  const { path } = seen(reader).recordsOfFiles([file])[0] ?? assert.fail();
  assert.deepEqual(readdirSync(writer.directoryOf('db')), [basename(path)]);
  const text = readFileSync(path);
  rmSync(path);
  assert.deepEqual(seen(reader).recordsOfFiles([file]), []);
  writeFileSync(path, text);
  reader.indexRecordsAddedByHand();
  assert.equal(
    seen(reader).recordsOfFiles([file]).length,
    1,
    'a check before a start sees it back',
  );
});
