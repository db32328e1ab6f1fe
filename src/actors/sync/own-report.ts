/** What this host writes into its record, and which changes cannot wait for the next renewal. */
import type { HostReport } from '../../ports/group/host-record.ts';
import type { ProtocolParts } from '../protocols.ts';

const ROOM_SHARE = 0.1;
const LOAD_SHARE = 0.25;

export function ownReport({ figures, labels, view }: ProtocolParts): HostReport {
  const guests = [...view.guests.values()];
  const guestBytes = guests.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  return { ...figures(), labels, guests: guests.length, guestBytes };
}

/** Room and load never stand still, so only a large step of either counts. */
export function isNews(before: HostReport, now: HostReport): boolean {
  return (
    before.guests !== now.guests ||
    before.guestBytes !== now.guestBytes ||
    Math.abs(before.roomBytes - now.roomBytes) > ROOM_SHARE * now.memoryBytes ||
    Math.abs(before.load - now.load) > LOAD_SHARE * now.processors
  );
}

/** A host could draw VMs to itself with such figures. */
export function looksWrong({ roomBytes, memoryBytes, load }: HostReport): boolean {
  return roomBytes > memoryBytes || load < 0;
}
