/** Snapshots and checkpoints on a real host: libvirt's calls about them, and dwcp's own files. */

import { rmSync, statSync } from 'node:fs';
import { mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { DomainId, LibvirtConnection, Snapshot } from '../../../ports/libvirt/daemon.ts';
import type { SnapshotStore } from '../../../ports/libvirt/host.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { replacePrivateFile } from '../../../util/replace-file.ts';
import { attempt } from '../../../util/steps.ts';
import { readOrNull } from '../../storage/failed-reads.ts';
import type { RpcChannel } from './rpc.ts';
import { domain, int, text, type XdrReader } from './xdr.ts';

/** The procedures of remote_protocol.x, and the flag that lists parents before their children. */
const PROCEDURES_BY_KIND = {
  snapshot: { list: 274, xml: 186, create: 185, remove: 193, topological: 1 << 10 },
  checkpoint: { list: 413, xml: 412, create: 411, remove: 417, topological: 1 << 1 },
} as const;
const SNAPSHOT_IS_CURRENT_PROCEDURE = 271;
const SNAPSHOT_FLAGS = { secrets: 1, redefine: 1, current: 2, metadataOnly: 2 } as const;
const VALIDATE_CHECKPOINT_FLAG = 4;
const CHECKPOINT_INCONSISTENT_ERROR = 109;

type SnapshotCalls = Pick<
  LibvirtConnection,
  'snapshots' | 'defineSnapshot' | 'isCheckpointIntact' | 'deleteSnapshotMetadata'
>;

export function snapshotCalls(channel: RpcChannel, program: number): SnapshotCalls {
  const ask = <T>(
    procedure: number,
    args: readonly Buffer[],
    read: (reply: XdrReader) => T,
  ): Promise<T> => toPromise((done) => channel.call({ program, procedure, args, read }, done));
  const readAll = async (id: DomainId): Promise<readonly Snapshot[]> => {
    const snapshots: Snapshot[] = [];
    for (const kind of ['snapshot', 'checkpoint'] as const) {
      const calls = PROCEDURES_BY_KIND[kind];
      for (const name of await ask(
        calls.list,
        [domain(id), int(1), int(calls.topological)],
        readNames,
      )) {
        const handle = [text(name), domain(id)];
        const xml = await ask(calls.xml, [...handle, int(SNAPSHOT_FLAGS.secrets)], (reply) =>
          reply.text(),
        );
        const isCurrent =
          kind === 'snapshot' &&
          (await ask(
            SNAPSHOT_IS_CURRENT_PROCEDURE,
            [...handle, int(0)],
            (reply) => reply.int() !== 0,
          ));
        snapshots.push({ kind, name, xml, isCurrent });
      }
    }
    return snapshots;
  };
  return {
    snapshots: (id, done) => completeFromPromise(() => readAll(id), done),
    defineSnapshot(id, { kind, xml, isCurrent }, done) {
      const args = [
        domain(id),
        text(xml),
        int(SNAPSHOT_FLAGS.redefine | (isCurrent ? SNAPSHOT_FLAGS.current : 0)),
      ];
      completeFromPromise(() => ask(PROCEDURES_BY_KIND[kind].create, args, () => {}), done);
    },
    isCheckpointIntact(id, { xml }, done) {
      const args = [domain(id), text(xml), int(SNAPSHOT_FLAGS.redefine | VALIDATE_CHECKPOINT_FLAG)];
      const procedure = PROCEDURES_BY_KIND.checkpoint.create;
      const resultsByErrorCode = { [CHECKPOINT_INCONSISTENT_ERROR]: false };
      channel.call({ program, procedure, args, read: () => true, resultsByErrorCode }, done);
    },
    deleteSnapshotMetadata(id, { kind, name }, done) {
      const args = [text(name), domain(id), int(SNAPSHOT_FLAGS.metadataOnly)];
      completeFromPromise(() => ask(PROCEDURES_BY_KIND[kind].remove, args, () => {}), done);
    },
  };
}

function readNames(reply: XdrReader): readonly string[] {
  return reply.list(() => ({ name: reply.text(), of: reply.domain() })).map(({ name }) => name);
}

export function openSnapshotStore(directory: string): SnapshotStore {
  const pathOf = (uuid: string): string => join(directory, `${uuid}.snapshots`);
  const write = async (path: string, json: string): Promise<void> => {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    // A snapshot holds the passwords of the domain's consoles.
    await replacePrivateFile(path, json);
  };
  return {
    has: (uuid) => {
      const existsOutcome = attempt(() => readOrNull(() => statSync(pathOf(uuid))) !== null);
      return !existsOutcome.ok || existsOutcome.value;
    },
    read: (uuid, done) =>
      completeFromPromise(() => readFile(pathOf(uuid), 'utf8').then(JSON.parse), done),
    write: (uuid, snapshots, done) =>
      completeFromPromise(() => write(pathOf(uuid), JSON.stringify(snapshots)), done),
    remove: (uuid) => rmSync(pathOf(uuid), { force: true }),
  };
}
