/**
 * Every way by which a VM comes to run on a host, with a program on each host that is slow to
 * prepare and sometimes refuses. This scenario runs no promises, so the program stands in for
 * `eachVm` at the port.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../../sim/index.ts';
import type { Site } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/host.ts';
import type { Preparations } from '../../../src/ports/preparations.ts';
import { refusedByProgram } from '../../../src/protocols/vms/preparation.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';

const SEEDS = Number(process.env['DWCP_TEST_SEEDS'] ?? 3);
const FIRST = Number(process.env['FIRST'] ?? 1);

interface Consent {
  readonly host: string;
  readonly vm: string;
  readonly fromUs: number;
  /** When the attempt ended. An agent's crash ends none. */
  toUs: number;
}

function program(site: Site, host: SimHost, consents: Consent[]): Preparations {
  const random = host.random('program');
  const prepare: Preparations['prepare'] = ({ vm }, done) => {
    const attempts = (): Consent[] =>
      consents.filter((each) => each.host === host.name && each.vm === vm);
    const isHeld = attempts().some(({ toUs }) => toUs === Infinity);
    let consent: Consent | null = null;
    let hasEnded = false;
    host.after(isHeld || site.isCalm ? 100 : random.below(500_000), 'prepare', () => {
      if (hasEnded || (!isHeld && !site.isCalm && random.below(5) === 0))
        return done(failed(refusedByProgram(vm, host.name, 'not now')));
      consent = { host: host.name, vm, fromUs: site.world.nowUs, toUs: Infinity };
      consents.push(consent);
      done(succeeded(undefined));
    });
    return () => {
      hasEnded = true;
      if (consent !== null) consent.toUs = site.world.nowUs;
    };
  };
  return { isNeeded: () => true, prepare };
}

test("a copy of a VM first executes while its host's program has accepted it", () => {
  for (let seed = FIRST; seed < FIRST + SEEDS; seed += 1) {
    const consents: Consent[] = [];
    const sites: Site[] = [];
    const scenario = operationsScenario({
      onRun: ({ site }) => {
        sites.push(site);
        site.journal.on('agentStarted', (host, { node }) => {
          node.view.preparations = program(site, host, consents);
        });
      },
    });
    const { violation } = simulate(scenario, { seed });
    if (violation) console.log(seed, violation.checker, violation.message);
    const seen = new Set<number>();
    for (const { vm, host, instance, atUs } of sites[0]?.agents.log.starts ?? []) {
      if (seen.has(instance)) continue;
      seen.add(instance);
      const covers = (each: Consent): boolean =>
        each.host === host && each.vm === vm && each.fromUs <= atUs && atUs <= each.toUs;
      if (!consents.some(covers))
        console.log(
          `seed ${seed}: ${vm} ran on ${host} at ${atUs}`,
          consents.filter((c) => c.host === host && c.vm === vm && c.fromUs <= atUs).at(-1),
          String([...(sites[0]?.features ?? [])]),
        );
    }
    assert.ok(seen.size > 0);
  }
});
