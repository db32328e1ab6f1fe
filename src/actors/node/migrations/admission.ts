/** Decides whether this host may begin a migration, as source or as destination. */

import { differenceError } from '../../../protocols/migration/difference.ts';
import { countTransfers } from '../../../protocols/migration/transfers.ts';
import type { MigrationParameters } from '../../../protocols/migration/types.ts';
import { releasedVmUnmanagedError } from '../../../protocols/vms/adoption.ts';
import { hostDrainedError, hostShuttingDownError } from '../../../protocols/vms/errors.ts';
import { parkedError } from '../../../protocols/vms/parking.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { callWithThrowAsFailure } from '../../../util/steps.ts';
import type { GuestTable } from '../guests.ts';
import type { LinkTable } from '../links.ts';
import type { MigrateCommand } from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';
import type { SessionTable } from './sessions.ts';

type SendRequest = Pick<MigrateCommand, 'guestName' | 'options' | 'mayBeStopped'>;

export class MigrationAdmission {
  readonly #options: NodeActorOptions;
  readonly #guests: GuestTable;
  readonly #links: LinkTable;
  readonly #sessions: SessionTable;

  constructor(
    options: NodeActorOptions,
    guests: GuestTable,
    links: LinkTable,
    sessions: SessionTable,
  ) {
    this.#options = options;
    this.#guests = guests;
    this.#links = links;
    this.#sessions = sessions;
  }

  /** Whether the request is to migrate a VM without a process. `StoppedVmAccess` makes sure. */
  isStoppedVm({ guestName, mayBeStopped }: SendRequest): boolean {
    const { stoppedVms, isDefined, view } = this.#options;
    if (!mayBeStopped || stoppedVms === undefined || !isDefined(guestName)) return false;
    if (view.heldStoppedVms.has(guestName)) return true;
    const mayRun = view.unresponsivePidByVm.has(guestName) || this.#sessions.isReceiving(guestName);
    return !mayRun && this.#guests.get(guestName) === undefined;
  }

  /** Why this host cannot migrate the VM, or null if it can. */
  refusalToSend(request: SendRequest): DwcpError | null {
    const { guestName } = request;
    const { to } = request.options;
    const managed = this.#guests.get(guestName);
    if ((managed === undefined || managed.guest.stopped) && !this.isStoppedVm(request))
      return this.notManagedError(guestName);
    if (managed?.guest.parking.isLatched) return parkedError(guestName, 'migrate');
    if (managed?.difference)
      return differenceError(guestName, this.#options.id, managed.difference);
    if (managed?.migrationId) {
      const what = `"${guestName}" is already in migration ${managed.migrationId}`;
      return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
        hint: 'Wait for it to end, or cancel it. See its progress with: dwcp migrations',
      });
    }
    if (managed?.isShuttingDownWithHost) {
      return new DwcpError(
        'ERR_DWCP_GUEST_STATE',
        `"${guestName}" is shutting down with its host`,
        {
          hint: 'Once it is off, start it elsewhere with: dwcp vm start',
        },
      );
    }
    if (to === this.#options.id) {
      return new DwcpError('ERR_DWCP_GUEST_STATE', `"${guestName}" is already on "${to}"`, {
        hint: 'Name another host: dwcp host list',
      });
    }
    if (this.#options.view.isDrained(to)) return hostDrainedError(to);
    if (this.#links.get(to) === null) {
      const { leader, problem } = this.#options.ownership.group();
      if (leader === null && problem !== null) return noQuorumError(guestName, problem);
      return notConnectedError(to, this.#options.view.linkProblemByPeer.get(to));
    }
    return this.#options.view.dataProblemOf(to);
  }

  /** Runs `proceed` unless the VM's placement rules forbid the migration, which fails `done`. */
  ifRulesAllow<T>(
    { guestName, options }: Pick<MigrateCommand, 'guestName' | 'options'>,
    done: Completion<T>,
    proceed: (done: Completion<T>) => void,
  ): void {
    this.#options.checkRules(guestName, options, (checked) =>
      checked.ok ? callWithThrowAsFailure(proceed, done) : done(checked),
    );
  }

  /**
   * The error for a command about a VM that this host does not manage. The VM may already run here:
   * an agent that restarts just after a switchover must first hear from the log that it is the owner.
   */
  notManagedError(guestName: string): DwcpError {
    const released = this.#options.offRecords.releasedProcessOf(guestName);
    if (released !== null)
      return releasedVmUnmanagedError(guestName, this.#options.id, released.pid);
    const { id, ownership, isDefined } = this.#options;
    const error = (what: string, hint = 'See its state with: dwcp vm list --all'): DwcpError =>
      new DwcpError('ERR_DWCP_GUEST_UNKNOWN', what, { hint });
    if (this.#sessions.isReceiving(guestName)) {
      return error(
        `"${guestName}" is still arriving on this host`,
        'Try again once its migration has ended. See its progress with: dwcp migrations',
      );
    }
    const owner = ownership.get(guestName)?.owner;
    if (owner === id) return error(`"${guestName}" has no process on "${id}"`);
    if (owner !== undefined) return error(`"${guestName}" is on "${owner}", not on "${id}"`);
    if (isDefined(guestName)) return error(`"${guestName}" is stopped`);
    return error(
      `the cluster has no VM "${guestName}"`,
      `See its VMs with "dwcp vm list --all". A domain must be adopted first: ${shell`dwcp vm adopt --libvirt ${guestName}`}`,
    );
  }

  /** Why this host cannot receive the VM, or null if it can. */
  refusalToReceive(parameters: MigrationParameters, from: string): DwcpError | null {
    const { id } = this.#options;
    if (this.isFull()) return concurrentMigrationLimitError(this.#options);
    // The source has checked this too, but not against a migration that began here meanwhile.
    const isLinkFull = this.#sessions.isLinkFull(from, countTransfers(parameters, 'destination'));
    return isLinkFull ? linkDiskLimitError(from, id) : this.refusalToHostVm(parameters.guestName);
  }

  /** Like `refusalToReceive`, but without the limits on concurrent migrations. */
  refusalToHostVm(guestName: string): DwcpError | null {
    const { id, view } = this.#options;
    if (view.shutdownStage !== null) return hostShuttingDownError(id);
    const pid = view.unresponsivePidByVm.get(guestName);
    if (pid !== undefined) return mayAlreadyRunError(guestName, id, pid);
    const managed = this.#guests.get(guestName);
    if (managed === undefined) return null;
    if (managed.difference) return differenceError(guestName, id, managed.difference);
    if (managed.migrationId !== null || managed.guest.stopped)
      return stillLeavingError(guestName, id);
    return new DwcpError('ERR_DWCP_GUEST_STATE', `"${id}" already has a VM named "${guestName}"`, {
      hint: `Choose another destination, or check that VM on ${id} with: dwcp vm list`,
    });
  }

  /** Whether this host is at its limit of concurrent migrations, incoming and outgoing together. */
  isFull(): boolean {
    return this.#sessions.size >= this.#options.view.settings()['migrations.concurrent'];
  }
}

export function concurrentMigrationLimitError({ id, view }: NodeActorOptions): DwcpError {
  const max = view.settings()['migrations.concurrent'];
  const what = `"${id}" is at its limit of ${max} concurrent migrations`;
  return new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'Wait for one to end, or raise the setting migrations.concurrent.',
  });
}

/**
 * A migration ends at its destination before its source has destroyed the old copy, so one that
 * leads back may come too early. The code makes it wait in its queue, as for any busy host.
 */
function stillLeavingError(guestName: string, host: string): DwcpError {
  return new DwcpError('ERR_DWCP_LIMIT', `"${host}" still has its copy of "${guestName}"`, {
    hint: `Its migration away from ${host} has not ended yet. Wait for it: dwcp migrations`,
  });
}

function notConnectedError(to: string, cause: DwcpError | undefined): DwcpError {
  const what = `the destination "${to}" is not connected${cause ? `: ${cause.message}` : ''}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint:
      cause?.hint ??
      `Check that the agent on ${to} is running and that it is a member of this cluster: dwcp host list`,
  });
}

function linkDiskLimitError(from: string, to: string): DwcpError {
  const what = `the link between "${from}" and "${to}" carries as many disks as it can`;
  return new DwcpError('ERR_DWCP_LIMIT', what, { hint: 'Wait for one of its migrations to end.' });
}

/**
 * The error for a migration that is refused because the cluster has no quorum. It is reported even
 * if the destination is also disconnected, because bringing back only that host might not help.
 */
export function noQuorumError(guestName: string, problem: string): DwcpError {
  const what = `"${guestName}" cannot be migrated while the cluster has no quorum, so it stays here: ${problem}`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', what, {
    hint: 'Bring back enough voters for a quorum; "dwcp group list" shows them. If they have new addresses, use "dwcp host set-address". The VM keeps running meanwhile, unless it is protected.',
  });
}

/**
 * The error for a VM name that belongs to an unresponsive process on this host. The name must not
 * be reused: if that process answered later, it could be mistaken for the new VM and resumed.
 */
export function mayAlreadyRunError(guestName: string, host: string, pid: number): DwcpError {
  const what = `"${guestName}" may already be running on "${host}": its process ${pid} does not answer`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `The agent on ${host} tries to reach that process every few seconds. If it stays unresponsive, kill process ${pid} there, which ends that VM, and try again.`,
  });
}
