import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { encodeMessage, encodeParameters } from '../../src/actors/migration/wire.ts';
import { decodeMessage, decodeParameters } from '../../src/actors/migration/wire-decode.ts';
import type { MigrationMessage } from '../../src/protocols/migration/types.ts';
import { succeeded } from '../../src/util/errors.ts';
import { asReceived } from '../../src/util/protobuf.ts';
import { asCopiedDisk } from '../util/copied-disk.ts';

const BYTES = Buffer.of(1, 2, 3);
const DISK = { name: 'vda', format: 'raw', sizeBytes: 512, usedBytes: 0 };
const PARAMETERS = {
  migrationId: 'm1',
  guestName: 'vm',
  guestKind: 'qemu',
  transferId: 1,
  epoch: 2,
  memoryBytes: 8192,
  pageBytes: 4096,
  machine: {},
  launch: BARE_LAUNCH,
  maxDowntimeMs: 0,
  resumeGraceMs: 0,
  verify: 'after',
  allowPostcopy: false,
} as const;

test("a migration's messages arrive as they were sent", () => {
  const messages: MigrationMessage[] = [
    { type: 'prepareRequest', parameters: PARAMETERS },
    {
      type: 'prepareRequest',
      parameters: {
        ...PARAMETERS,
        verify: 'strict',
        disks: [DISK],
        launch: { ...BARE_LAUNCH, disks: { copied: [asCopiedDisk(DISK)], shared: [] } },
        isHeld: true,
        cutoverAt: 3,
      },
    },
    { type: 'prepareRequest', parameters: { ...PARAMETERS, verify: 'off', machine: { a: 'b' } } },
    { type: 'recheck', serial: 1 },
    { type: 'roundDone', round: 1, sentPages: 2, remainingBytes: 3 },
    { type: 'roundDone', round: 0, sentPages: 0, remainingBytes: 0, heldDowntimeMs: 0 },
    { type: 'heldRequest', firstPage: 1, pageCount: 2, key: BYTES },
    { type: 'heldPages', firstPage: 1, hashes: BYTES },
    { type: 'fenced', epoch: 1, postcopy: true, staysPaused: true },
    { type: 'abort', errorCode: 'ERR_DWCP_CANCELLED', reason: 'why' },
    { type: 'verifyResult', comparedPages: 3, differentPages: 2, firstDifferent: [0, 1] },
    ...(['copied', 'starting', 'started', 'reattach', 'loaded'] as const).map((type) => ({ type })),
  ];
  for (const message of messages) {
    const envelope = asReceived(dwcp.Envelope, encodeMessage('m1', message));
    assert.deepEqual(decodeMessage('m1', envelope), succeeded(message));
  }
});

test('invalid parameters are refused by the name of their field', () => {
  const flaws = [
    [{ guestName: 'a/b' }, /guestName cannot be "a\/b"/],
    [{ memoryBytes: 100 }, /memoryBytes cannot be 100/],
    [{ epoch: 2 ** 60 }, /epoch cannot be/],
    [{ verify: 3 }, /verify cannot be 3/],
    [{ launchJson: '[]' }, /launchJson cannot be/],
    [{ digestKey: 'secret' }, /digestKey is not valid$/],
    [{ disks: [DISK, DISK] }, /disks cannot be/],
    [{ disks: [{ ...DISK, name: '../vda' }] }, /disks.0.name cannot be/],
    [{ disks: [DISK] }, /has no valid "disks"/],
  ] as const;
  for (const [flaw, message] of flaws) {
    const request = { ...encodeParameters(PARAMETERS), ...flaw };
    assert.throws(() => decodeParameters('m1', request as dwcp.IPrepareRequest), {
      code: 'ERR_DWCP_PROTOCOL',
      message,
    });
  }
});
