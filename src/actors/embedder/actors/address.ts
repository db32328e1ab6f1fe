/** Addresses that name a role instead of a host, and who has each role according to the log. */
import type { z } from 'zod';
import { type Refusal, refusal } from '../../../protocols/messaging/refusal.ts';
import type { Role } from '../../../protocols/messaging/types.ts';
import { invalidValueError } from '../../../util/input/invalid.ts';
import { guestName, nodeId } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import { collectionName } from '../documents/arguments.ts';
import { activeTermCheckByLog } from '../elections/term.ts';

export type RoleResolution =
  | { readonly host: string }
  /** Why no host is known yet. The message waits. */
  | { readonly waitReason: string }
  /** It holds only if the log is up to date, which the sender must make sure of. */
  | { readonly refusal: Refusal };

type ReplicatedState = ProtocolDependencies['applied']['machine'];

interface RoleResolver {
  readonly name: z.ZodType<string>;
  /** As in `the owner of "web"`. */
  readonly roleNoun: string;
  readonly resolve: (name: string, log: ReplicatedState) => RoleResolution;
}

const ROLE_RESOLVERS: Readonly<Record<string, RoleResolver>> = {
  ownerOf: {
    name: guestName,
    roleNoun: 'owner',
    resolve: (vm, log) => {
      const host = log.get(vm)?.owner;
      return host === undefined ? { refusal: UNKNOWN_VM_REFUSAL } : { host };
    },
  },
  holderOf: {
    name: collectionName,
    roleNoun: 'holder',
    resolve: (name, log) => {
      const host = log.leases.holderOf(name);
      return host === null ? { waitReason: 'no host holds it' } : { host };
    },
  },
};

export const LOG_LAG_REASON = "this host has not caught up with the cluster's log";

const UNKNOWN_VM_REFUSAL = refusal(
  'ERR_DWCP_GUEST_UNKNOWN',
  'no host owns a VM of that name: it is stopped, or does not exist',
);
const UNKNOWN_ROLE_REFUSAL = refusal(
  'ERR_DWCP_FEATURE',
  'that host does not know this kind of address',
);

/** Checks the second argument of `node.actor`. */
export function validateActorAddress(actor: string, address: unknown): string | Role {
  const what = `the host of actor "${actor}"`;
  if (typeof address !== 'object' || address === null) return validateInput(nodeId, what, address);
  const [[kind = '', name] = [], ...others] = Object.entries(address);
  const resolver = others.length === 0 ? resolverOf(kind) : undefined;
  if (resolver === undefined)
    throw invalidValueError(
      what,
      address,
      'the name of a host, { ownerOf: vm } or { holderOf: name }',
    );
  return { kind, name: validateInput(resolver.name, `${kind} of actor "${actor}"`, name) };
}

export function describeAddress(address: string | Role): string {
  if (typeof address === 'string') return address;
  return `the ${resolverOf(address.kind)?.roleNoun} of "${address.name}"`;
}

export function resolveRole(
  { kind, name }: Role,
  { ownership, applied }: Pick<ProtocolDependencies, 'ownership' | 'applied'>,
): RoleResolution {
  // While the log is being replayed, it names hosts that had the role long ago.
  if (ownership.hasCaughtUp?.() === false) return { waitReason: LOG_LAG_REASON };
  return resolverOf(kind)?.resolve(name, applied.machine) ?? { refusal: UNKNOWN_ROLE_REFUSAL };
}

/** The log names a holder before its callback has begun, and after its signal is aborted. */
export function isReadyToServeRole(
  { kind, name }: Role,
  { applied }: Pick<ProtocolDependencies, 'applied'>,
): boolean {
  return kind !== 'holderOf' || activeTermCheckByLog.get(applied)?.(name) === true;
}

function resolverOf(kind: string): RoleResolver | undefined {
  return Object.hasOwn(ROLE_RESOLVERS, kind) ? ROLE_RESOLVERS[kind] : undefined;
}
