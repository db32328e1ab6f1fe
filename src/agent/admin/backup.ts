/**
 * Carries a backup file between the command and the agent in parts. As one message, a large file
 * would hold up the agent's event loop.
 */
import { Readable, type Writable } from 'node:stream';
import { StringDecoder } from 'node:string_decoder';
import type { ServerReadableStream, ServerWritableStream } from '@grpc/grpc-js';
import type { admin } from '#wire';
import type { Encodable } from '../../actors/admin-wire/messages.ts';
import { awaitOwnEventLoopTurn } from '../../hypervisors/host/own-turn.ts';
import type { ClusterRecovery } from '../../ports/recovery.ts';
import { DwcpError } from '../../util/errors.ts';
import { BACKUP_PART_BYTES } from './methods.ts';

type BackupPart = Encodable<admin.BackupPart>;
type BackupCall = ServerWritableStream<object, BackupPart>;
type RestoreCall = ServerReadableStream<admin.BackupPart, object>;

/** The quota of definitions, with room for their indentation. */
const BACKUP_BYTES_MAX = 384 * 2 ** 20;

export async function answerBackup(recovery: ClusterRecovery, call: BackupCall): Promise<void> {
  const { parts, ...summary } = await recovery.backupInParts();
  Readable.from(backupMessagesOf(parts, JSON.stringify(summary))).pipe(call as Writable);
}

export async function answerRestore(
  recovery: ClusterRecovery,
  call: RestoreCall,
): Promise<admin.RecoveryJson> {
  return { json: JSON.stringify(await recovery.restore(await receiveBackupParts(call))) };
}

async function* backupMessagesOf(
  parts: readonly string[],
  summaryJson: string,
): AsyncGenerator<BackupPart> {
  let text = '';
  for (const part of parts) {
    text += part;
    if (text.length < BACKUP_PART_BYTES) continue;
    yield { data: Buffer.from(text) };
    text = '';
    await awaitOwnEventLoopTurn();
  }
  yield { data: Buffer.from(text), summaryJson };
}

async function receiveBackupParts(call: RestoreCall): Promise<readonly string[]> {
  const decoder = new StringDecoder();
  const parts: string[] = [];
  let sizeBytes = 0;
  for await (const { data } of call.iterator({ destroyOnReturn: false })) {
    sizeBytes += data.length;
    if (sizeBytes > BACKUP_BYTES_MAX) throw backupTooLargeError();
    if (data.length > 0) parts.push(decoder.write(data));
  }
  return [...parts, decoder.end()];
}

function backupTooLargeError(): DwcpError {
  const what = `cannot restore the backup: it is larger than ${BACKUP_BYTES_MAX / 2 ** 20} MiB`;
  return new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'Nothing was changed. Use a file as "dwcp backup" wrote it.',
  });
}
