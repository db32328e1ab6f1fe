/** Converts between a dry run's result and the admin service's message. */
import type { dwcp } from '#wire';
import type { MoveCheck } from '../../api.ts';

export function moveCheckToWire(check: MoveCheck): dwcp.AdminMoveCheck.$Properties {
  return {
    ...check,
    disks: [...check.disks],
    warnings: [...check.warnings],
    notes: [...(check.notes ?? [])],
  };
}

export function moveCheckFromWire(wire: dwcp.AdminMoveCheck): MoveCheck {
  const { guest, from, to, totalBytes, wouldWait, warnings, notes } = wire;
  return {
    guest,
    from,
    to,
    memory: wire.memory === 'direct' ? 'direct' : 'stream',
    memoryReason: wire.memoryReason ?? null,
    disks: wire.disks.map((disk) => ({
      name: disk.name ?? '',
      format: disk.format ?? '',
      sizeBytes: disk.sizeBytes ?? 0,
      usedBytes: disk.usedBytes ?? 0,
    })),
    totalBytes,
    wouldWait,
    bytesPerSec: wire.bytesPerSec ?? null,
    dirtyBytesPerSec: wire.dirtyBytesPerSec ?? null,
    totalMs: wire.totalMs ?? null,
    warnings,
    ...(notes.length > 0 && { notes }),
  };
}
