/**
 * The `fleet` scenario: seeds pass on correct code, and each checker finds the bug planted for it.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { simHostSigner } from '../../../sim/fleet/host-signer.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { fleetScenario } from '../../../sim/scenarios/fleet.ts';
import { CausalContext } from '../../../src/protocols/crdt/causal-context.ts';
import { Membership } from '../../../src/protocols/membership/membership.ts';
import type {
  MembershipEffect,
  MembershipInput,
  MemberUpdate,
} from '../../../src/protocols/membership/types.ts';
import { assertFound, planted } from '../planted.ts';

const HOSTS = 12;

/** A Membership that ignores the statements for which `keeps` returns false. */
function forgetful(
  keeps: (statement: MemberUpdate, self: string) => boolean,
): new (
  options: ConstructorParameters<typeof Membership>[0],
) => Membership {
  return class extends Membership {
    readonly #self: string;

    constructor(options: ConstructorParameters<typeof Membership>[0]) {
      super(options);
      this.#self = options.self;
    }

    override step(input: MembershipInput): readonly MembershipEffect[] {
      if (input.type !== 'received') return super.step(input);
      const { message } = input;
      const statements = message.statements.filter((each) => keeps(each, this.#self));
      return super.step({ ...input, message: { ...message, statements } });
    }
  };
}

/** Sends every message thirty times. */
class Talkative extends Membership {
  override step(input: MembershipInput): readonly MembershipEffect[] {
    return super.step(input).flatMap((effect): readonly MembershipEffect[] => {
      return effect.type === 'send' ? Array.from({ length: 30 }, () => effect) : [effect];
    });
  }
}

function run(seed: number, Core: typeof Membership): ReturnType<typeof simulate> {
  return simulate(fleetScenario({ make: (options) => new Core(options) }), { seed, hosts: HOSTS });
}

describe('the fleet scenario', () => {
  it('passes, and gives the same result twice', () => {
    for (const seed of [1, 2, 3]) {
      const first = run(seed, Membership);
      assert.equal(first.violation, null);
      assert.equal(run(seed, Membership).traceHash, first.traceHash);
    }
  });

  it('passes when a host is removed while it suspects another host', () => {
    assert.equal(simulate(fleetScenario(), { seed: 25, hosts: 3 }).violation, null);
  });

  it('passes when a removed host returns with its old suspicion', () => {
    assert.equal(simulate(fleetScenario(), { seed: 40, hosts: 3 }).violation, null);
  });

  it('catches replicas that treat a gap in their causal context as already seen', () => {
    planted(
      CausalContext.prototype,
      'has',
      () =>
        function (this: CausalContext, [id, count]) {
          return count <= this.lastCountOf(id);
        },
      () => assertFound({ checker: 'readings', seeds: 3, run: (seed) => run(seed, Membership) }),
    );
  });

  it('catches a host that does not refute a report of its own death', () => {
    const Core = forgetful(({ member }, self) => member !== self);
    const scenario = fleetScenario({ make: (options) => new Core(options) });
    // Long enough for the host to be suspected, but not to be declared dead.
    const pause = { kind: 'pause', host: 0, atUs: 0, forUs: 3_500_000 } as const;
    const options = { hosts: HOSTS, plan: { ...calmPlan, faults: [pause] } };
    assertFound({
      checker: 'false-deaths',
      seeds: 5,
      run: (seed) => simulate(scenario, { ...options, seed }),
    });
  });

  it('catches hosts that never learn that a host has died', () => {
    const Core = forgetful(({ health }) => health !== 'dead');
    assertFound({ checker: 'known-deaths', seeds: 30, run: (seed) => run(seed, Core) });
  });

  for (const what of ['incarnation', 'record']) {
    it(`catches hosts that accept any signature on a forged ${what}`, () => {
      const scenario = fleetScenario({
        hostSignerOf: (self) => ({
          ...simHostSigner(self),
          isSignedBy: (host, text, proof) =>
            Buffer.from(text).includes(what) || simHostSigner(self).isSignedBy(host, text, proof),
        }),
      });
      const pattern = new RegExp(what);
      assertFound({
        checker: 'forgeries',
        pattern,
        seeds: 3,
        run: (seed) => simulate(scenario, { seed, hosts: HOSTS }),
      });
    });
  }

  it('catches hosts that send too many messages', () => {
    assertFound({ checker: 'traffic', seeds: 3, run: (seed) => run(seed, Talkative) });
  });
});
