import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  PROFILES,
  shapeWithDefaults,
  type WanProfile,
  type WanShape,
} from '../../src/lab/wan/profiles.ts';
import { type WanDirectionStats, withWan } from '../../src/lab/wan/wan.ts';
import { measureLink, shapeMismatches } from './measure-link.ts';

const needsRoot = process.getuid?.() === 0 ? false : 'network namespaces need root';
/** Allows for three measurements, each with TCP timeouts on a lossy link. */
const timeout = 240_000;
const EFFORT = { pings: 40, rateSeconds: 2, lossSeconds: 2 };
const BRIEFLY = { pings: 20, rateSeconds: 1, lossSeconds: 1 };

/** Counts the drops that the link's configured shape did not cause. */
function faults({ overruns, refused, deviceDrops }: WanDirectionStats): number {
  return overruns + refused + deviceDrops;
}

describe('an emulated network link', { skip: needsRoot }, () => {
  for (const profile of Object.keys(PROFILES) as WanProfile[]) {
    it(`matches the profile ${profile} when measured with ping and iperf3`, {
      timeout,
    }, async () => {
      await withWan({ profile }, async (wan) => {
        let measured = await measureLink(wan, EFFORT);
        // Retrying is safe: load can make a measurement worse, but cannot make a bad link look
        // good.
        for (
          let tries = 1;
          tries < 3 && shapeMismatches(wan.shape, measured).length > 0;
          tries += 1
        ) {
          measured = await measureLink(wan, EFFORT);
        }
        const { ab, ba } = await wan.stats();
        assert.deepEqual(
          shapeMismatches(wan.shape, measured),
          [],
          JSON.stringify({ measured, ab }),
        );
        assert.equal(faults(ab) + faults(ba), 0);
        assert.equal(ab.largestPacketBytes <= 1500, true, 'no packet is longer than the MTU');
      });
    });
  }

  const honest = shapeWithDefaults({ rateBitsPerSec: 20e6, roundTripMs: 60, lossPercent: 3 });
  const lied: readonly (readonly [string, Partial<WanShape>, RegExp])[] = [
    ['10 % above its round-trip time', { roundTripMs: 66 }, /round trip/],
    ['below its round-trip time', { roundTripMs: 55 }, /round trip/],
    ['a quarter below its rate', { rateBitsPerSec: 15e6 }, /rate/],
    ['without the losses it claims', { lossPercent: 0 }, /loss/],
    ['twice as lossy as it claims', { lossPercent: 6 }, /loss/],
  ];
  for (const [what, lie, found] of lied) {
    it(`fails the measurement against its profile when it is ${what}`, { timeout }, async () => {
      await withWan({ profile: honest }, async (wan) => {
        await wan.set(lie);
        // On a busy machine, a link that is too fast may occasionally measure as correct, but not
        // repeatedly.
        let measured = await measureLink(wan, BRIEFLY);
        for (
          let tries = 1;
          tries < 3 && !found.test(shapeMismatches(honest, measured).join());
          tries += 1
        ) {
          measured = await measureLink(wan, BRIEFLY);
        }
        assert.match(shapeMismatches(honest, measured).join(), found, JSON.stringify(measured));
      });
    });
  }
});
