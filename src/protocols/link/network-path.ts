/**
 * Chooses the network for a link's bulk streams, from what each host says of its migration network.
 * Both hosts come to the same result. If one expects that network and it cannot be used, the link
 * has no streams, because the other network may be too slow or not private enough.
 */
import { z } from 'zod';
import type { HostPort } from '../../ports/transport.ts';
import { DwcpError } from '../../util/errors.ts';
import { isDiallable, isSubnet } from '../../util/input/address.ts';

const offerSchema = z.object({
  /** Empty if this host has no migration network. */
  network: z.string().refine((text) => text === '' || isSubnet(text)),
  /** Its own file turns the network off, so its links do without. */
  isExempt: z.boolean(),
  /** Its data port in that network. The host is empty if it has none. */
  host: z.string(),
  port: z.int(),
  /** Why it cannot listen there. */
  errno: z.string().regex(/^\w{0,32}$/),
});

export type NetworkOffer = Readonly<z.infer<typeof offerSchema>>;

export const NO_NETWORK: NetworkOffer = {
  network: '',
  isExempt: false,
  host: '',
  port: 0,
  errno: '',
};

export type NetworkPath =
  /** The addresses of the control connection. */
  | { readonly type: 'control' }
  | {
      readonly type: 'migration';
      readonly network: string;
      readonly own: HostPort;
      readonly peer: HostPort;
    }
  /** `mayPass`: an agent that has just started may not have read the setting yet. */
  | { readonly type: 'none'; readonly error: DwcpError; readonly mayPass: boolean };

/** A missing or malformed offer counts as no migration network. */
export function parseNetworkOffer(wire: unknown): NetworkOffer {
  return offerSchema.safeParse(wire).data ?? NO_NETWORK;
}

type NamedOffer = NetworkOffer & { readonly name: string };

export function chooseNetworkPath(own: NamedOffer, peer: NamedOffer): NetworkPath {
  const offers = [own, peer];
  const network = own.network || peer.network;
  if (network === '' || offers.some(({ isExempt }) => isExempt)) return { type: 'control' };
  const lacking = offers.find((offer) => offer.network === '' || !isDiallable(offer));
  if (lacking === undefined) return { type: 'migration', network, own, peer };
  const error = unusableNetworkError(lacking, network, peer.name);
  return { type: 'none', error, mayPass: lacking.network === '' };
}

function unusableNetworkError(offer: NamedOffer, expected: string, peer: string): DwcpError {
  const { name, network, errno } = offer;
  const error = (why: string, remedy: string): DwcpError =>
    new DwcpError(
      'ERR_DWCP_PEER_UNREACHABLE',
      `no data connection to ${peer} for migrations: ${why}`,
      {
        hint: `${remedy} To migrate without that network, set migrations.network to off.`,
      },
    );
  if (network === '') {
    const why = `only one of the two hosts has the migration network ${expected}`;
    return error(why, `Set migrations.network for ${name} too, or upgrade its agent.`);
  }
  if (errno !== '') {
    const why = `${name} cannot listen in the migration network ${network}: ${errno}`;
    return error(why, `Free its data port there.`);
  }
  const why = `${name} has no address in the migration network ${network}`;
  return error(why, `Give ${name} one, and check that its interface is up.`);
}
