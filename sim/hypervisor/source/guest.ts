/**
 * Builds the production `QemuGuest` on a simulated QEMU, with a simulated run directory and
 * inspector.
 */

import { QemuGuest } from '../../../src/hypervisors/qemu/guest/guest.ts';
import { LatchedProcess } from '../../../src/hypervisors/qemu/guest/latched-process.ts';
import { GuestDisks } from '../../../src/hypervisors/vmm/disks/guest-disks.ts';
import type { GuestDescription } from '../../../src/ports/hypervisor.ts';
import type { GuestFiles, QemuInspector } from '../../../src/ports/qemu/guest.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import { parseOpenImages } from '../../../src/protocols/vmm/open-images.ts';
import { throwIfAlreadyMigrating } from '../../../src/protocols/vmm/source/prepare.ts';
import { parseMigrationInfo } from '../../../src/protocols/vmm/status.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { attempt, runSteps } from '../../../src/util/steps.ts';
import { checkDrivesUnchanged, describeDrives } from '../disk/drives.ts';
import { simDiskHost, simProcessDisks } from '../disk/host.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimQemuProcess } from '../qemu/process.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { runRecordsOf } from '../qemu/run-directory.ts';
import { BARE_LAUNCH, SHARED_RAM_ARGUMENT } from './launch.ts';
import { simSourceMemory } from './memory.ts';
import { checkReclaims } from './true-reclaims.ts';

export function simQemuGuest(guests: HostGuests, qemu: SimQemu): QemuGuest {
  const { clock } = guests.host;
  const unlatched = new SimQemuProcess(guests, qemu);
  const memory = simSourceMemory(guests, unlatched);
  const process = new LatchedProcess(unlatched, clock, (run) => memory.host.later(run));
  const description: GuestDescription = {
    kind: 'qemu',
    name: qemu.vm,
    pageBytes: PAGE_BYTES,
    memoryBytes: qemu.memory.pageCount * PAGE_BYTES,
    machine: { type: 'simulated' },
    launch: EMPTY_LAUNCH,
  };
  const guest = new QemuGuest({
    process,
    clock,
    description,
    files: filesOf(qemu),
    inspector: inspectorOf(guests, qemu, process, description),
    memory,
    disks: new GuestDisks({
      monitor: process,
      process,
      clock,
      description,
      host: simDiskHost(guests),
      processDisks: simProcessDisks(qemu),
    }),
  });
  return checkReclaims(guest, qemu);
}

function filesOf(qemu: SimQemu): GuestFiles {
  const run = runRecordsOf(qemu);
  return {
    newStreamSocketPath: (transferId) => `${qemu.reference.socketPath}-out-${transferId}`,
    savedMigrationSettings: () => run.savedMigrationSettings(),
    saveMigrationSettings: (settings) => run.saveMigrationSettings(settings),
    forgetMigrationSettings: () => run.forgetMigrationSettings(),
    placeFilesAndChownImages: (done) => done(),
    release: () => {
      run.release();
      qemu.wasReleased = true;
    },
  };
}

/**
 * Like the real inspector, this one queries QEMU for each answer, and so fails when QEMU is
 * unresponsive.
 */
function inspectorOf(
  guests: HostGuests,
  qemu: SimQemu,
  process: LatchedProcess,
  description: GuestDescription,
): QemuInspector {
  const { clock } = guests.host;
  const { name, memoryBytes } = description;
  const ask = <T>(done: Completion<T>, read: (answer: unknown) => T): void =>
    process.execute('query-migrate', {}, (query) =>
      done(query.ok ? attempt(() => read(query.value)) : query),
    );
  const args = qemu.ram === null ? [] : [SHARED_RAM_ARGUMENT];
  const obstacle = qemu.ram === null ? 'its RAM is not in a shared file' : null;
  return {
    readNeeds: (known, done) => ask(done, () => known),
    probeRam: (done) => ask(done, () => ({ obstacle, sharedBytes: memoryBytes })),
    describeLaunch: (options, done) =>
      runSteps(clock, describeDrives(guests, process, { ...BARE_LAUNCH, args }, options), done),
    checkSource: (_options, _isZeroCopy, done) =>
      ask(done, (answer) => throwIfAlreadyMigrating(name, parseMigrationInfo(answer))),
    checkLaunchUnchanged: (described, done) =>
      runSteps(clock, checkDrivesUnchanged(process, described), done),
    openFiles: () => qemu.block.images.map(({ path }) => path),
    commandLine: () => [],
    readImages: (done) => {
      const files = qemu.block.images.map(({ path }) => path);
      const sharedFiles = new Set(files.filter((file) => file.startsWith('/shared/')));
      const pathContext = { resolve: (file: string) => file, sharedFiles };
      process.execute('query-block', {}, (query) =>
        done(query.ok ? succeeded(parseOpenImages(query.value, pathContext)) : query),
      );
    },
  };
}
