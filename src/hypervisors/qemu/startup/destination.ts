/** Starts the destination QEMU of a migration or a dry run, and checks that it is the source's VM. */
import { join } from 'node:path';
import type { GuestDescription, QemuBinary } from '../../../ports/hypervisor.ts';
import { checkRamBlocks, readRamBlocks } from '../checks/ram-blocks.ts';
import { maskingArguments, refuseLesserCpu, refuseOtherCpu } from '../cpu/same-cpu.ts';
import type { OwnRam } from '../direct/own-ram.ts';
import { findRam } from '../direct/ram-files.ts';
import { refuseStaleTwin } from '../disks/images/stale.ts';
import { folderOf } from '../find-process.ts';
import type { QemuGuest } from '../guest.ts';
import type { WaitingQemu } from '../incoming.ts';
import { readDefinition } from '../inventory.ts';
import {
  checkDefinition,
  checkMachine,
  type DestinationTerms,
} from '../launch/destination-terms.ts';
import { checkTaps, connectTaps, withEmptyScripts } from '../launch/tap-links.ts';
import { launchQemu } from '../launch.ts';
import { awaitStream, prepareMigration } from '../migrate.ts';
import { monitorWords } from '../monitors.ts';
import { noteStanding } from '../standing.ts';
import { killAll, manage } from './managed.ts';

/** An incoming QEMU may not start programs, whatever its source asked for. */
export const SANDBOX: readonly string[] = [
  '-sandbox',
  'on,obsolete=deny,elevateprivileges=deny,spawn=deny',
];

export interface DestinationParts {
  readonly dataDir: string;
  readonly qemu: QemuBinary;
  readonly directUnderKvm: boolean;
  readonly runDirectory: string;
  readonly description: GuestDescription;
  readonly terms: DestinationTerms;
  readonly ram: OwnRam;
  /** The source offers the direct path, and nothing else needs QEMU's stream. */
  readonly isDirect: boolean;
  readonly mayPostcopy: boolean;
}

/** After a rejection the caller kills the processes of the run directory. */
export class DestinationQemu {
  readonly #parts: DestinationParts;
  /** Arguments that hide what this host's CPU has beyond the source's. Replacements reuse them. */
  #masks: readonly string[] = [];

  constructor(parts: DestinationParts) {
    this.#parts = parts;
  }

  /** Starts a QEMU that waits for its stream. */
  async wait(): Promise<WaitingQemu> {
    const waiting = await this.#prepare();
    await connectTaps(waiting.qmp, waiting.guest.reference.pid, this.#parts.terms.taps);
    return waiting;
  }

  /** Fails where `wait` would. The taps stay unconnected, because a new port can disturb a bridge. */
  async check(): Promise<void> {
    await checkTaps(this.#parts.terms.taps);
    (await this.#prepare()).guest.detach();
  }

  async #prepare(): Promise<WaitingQemu> {
    const { runDirectory, terms, isDirect, mayPostcopy } = this.#parts;
    const guest = await this.#start();
    const qmp = await guest.qmp();
    const found = isDirect ? await findRam(qmp, guest.reference.pid) : null;
    const files = found !== null && 'files' in found ? found.files : null;
    await guest.restorer.begin(qmp, terms.settings);
    await prepareMigration(qmp, 'destination', { mayPostcopy, isDirect: files !== null });
    const qemuPath = join(runDirectory, 'in');
    await awaitStream(qmp, qemuPath, files !== null);
    return { guest, qmp, qemuPath, ram: files };
  }

  /** Rejects with `ERR_DWCP_INCOMPATIBLE` when the started QEMU differs from the source's VM. */
  async #start(): Promise<QemuGuest> {
    const { dataDir, description, terms, runDirectory } = this.#parts;
    const { name } = description;
    const guest = await this.#launch();
    const { pid } = guest.reference;
    const qmp = await guest.qmp();
    refuseStaleTwin(dataDir, pid);
    if (terms.vm === null) checkMachine(description, guest.description);
    else checkDefinition(name, terms.vm, await readDefinition(qmp, folderOf(pid)));
    const [blocks, cpu] = await Promise.all([readRamBlocks(qmp), guest.cpu()]);
    if (terms.cpu !== null && cpu !== null) refuseLesserCpu(name, terms.cpu, cpu);
    checkRamBlocks(name, terms.ramBlocks, blocks);
    if (terms.cpu === null || cpu === null) return guest;
    if (this.#masks.length > 0) {
      refuseOtherCpu(name, terms.cpu, cpu);
      return guest;
    }
    // Only a running QEMU tells what its arguments mean here, so a host with another CPU starts QEMU twice.
    this.#masks = maskingArguments(terms.args, terms.cpu, cpu);
    if (this.#masks.length === 0) return guest;
    guest.detach();
    await killAll(runDirectory);
    return this.#start();
  }

  async #launch(): Promise<QemuGuest> {
    const { qemu, directUnderKvm, runDirectory, description, terms, ram } = this.#parts;
    const { args, folder, monitors, sharedDisks } = terms;
    const waiting = ['-S', '-incoming', 'defer', ...SANDBOX];
    const words = [
      ...withEmptyScripts(ram.args),
      ...this.#masks,
      ...monitorWords(monitors),
      ...waiting,
    ];
    const started = await launchQemu(qemu, words, runDirectory, folder, ram.descriptors);
    const declared = { name: description.name, sharedDisks, runDirectory, args, monitors };
    const guest = await manage({ ...declared, directUnderKvm, qemu, ...started });
    noteStanding(runDirectory, 'stopped');
    return guest;
  }
}
