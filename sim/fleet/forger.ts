/** Occasionally a host sends statements in another host's name, signed with its own key. */
import { incarnationSigningInput } from '../../src/protocols/membership/incarnation.ts';
import type { MembershipMessage } from '../../src/protocols/membership/types.ts';
import { recordBytesToSign } from '../../src/protocols/sync/record-table.ts';
import type { RecordMessage } from '../../src/protocols/sync/record-types.ts';
import type { SimHost, World } from '../world/world.ts';
import { simHostSigner } from './host-signer.ts';

/** An incarnation and a version that no honest host reaches. */
export const FORGED: number = 2 ** 50;

export function forge(world: World): void {
  const anyHost = (): SimHost => world.hostAt(world.random('forger').below(world.hosts.length));
  const [forger, { name: victim }, { name: reader }] = [anyHost(), anyHost(), anyHost()];
  if (!forger.up || forger.paused || forger.name === victim || forger.name === reader) return;
  world.sometimes('a host spoke for another');
  const { sign } = simHostSigner(forger.name);
  const proof = sign(incarnationSigningInput(victim, FORGED));
  const statements = [{ member: victim, health: 'dead', incarnation: FORGED, proof } as const];
  const message: MembershipMessage = {
    type: 'gossip',
    incarnation: 0,
    proof: null,
    digest: 0,
    statements,
  };
  forger.send(`${reader}/membership`, message);
  const unsignedRecord = { host: victim, version: FORGED, body: new Uint8Array() };
  const records = [{ ...unsignedRecord, proof: sign(recordBytesToSign(unsignedRecord)), ageMs: 0 }];
  forger.send(`${reader}/records`, {
    type: 'records',
    records,
    wanted: [],
  } satisfies RecordMessage);
}
