/** Derives coverage probes and violations from a migration's receipt. */
import type { MigrationReceipt } from '../../src/api.ts';
import type { Outcome } from '../../src/util/errors.ts';
import type { World } from '../world/world.ts';

export function checkReceipt(
  world: World,
  outcome: Outcome<MigrationReceipt>,
  wasSourceDamaged = false,
): void {
  const receipt = outcome.ok ? outcome.value : null;
  const code = outcome.ok ? null : outcome.error.code;
  const isQemu = receipt?.guest.startsWith('vm-q') ?? false;
  const isDirect = isQemu && receipt?.memory === 'direct';
  const hasRestarted = (receipt?.restarts ?? 0) > 0;
  world.sometimes('a migration committed', outcome.ok);
  world.sometimes('a move went on after a cut', (receipt?.cuts ?? 0) > 0);
  world.sometimes('a move went on after an agent died', hasRestarted);
  world.sometimes('a QEMU was sent again after an agent died', isQemu && hasRestarted);
  world.sometimes('a QEMU arrived by the direct path', isDirect);
  world.sometimes('a disk went along on the direct path', isDirect && receipt.disks.length > 0);
  const carried = receipt?.memoryReason ?? '';
  world.sometimes('a QEMU arrived after its copy started over', carried.includes('started over'));
  world.sometimes('a QEMU arrived by post-copy', receipt?.postcopy === true);
  world.sometimes('memory was compared', receipt?.verified === true);
  world.sometimes('a disk was compared', receipt?.disks[0]?.verified === true);
  world.sometimes('a migration was cancelled', code === 'ERR_DWCP_CANCELLED');
  world.sometimes('a migration lost its peer', code === 'ERR_DWCP_PEER_UNREACHABLE');
  if (receipt !== null && receipt.differentPages > 0 && !wasSourceDamaged) {
    world.violate('verification', `${receipt.guest} was moved and differs`);
  }
  if (!outcome.ok && code === 'ERR_DWCP_VERIFY_FAILED') {
    world.violate('verification', outcome.error.message);
  }
}
