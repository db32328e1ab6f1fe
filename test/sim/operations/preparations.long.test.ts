/**
 * Every way by which a VM comes to run on a host, with a program on each host that is slow to
 * prepare and sometimes refuses. This scenario runs no promises, so the program stands in for
 * `eachVm` at the port.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../../sim/index.ts';
import type { Copy } from '../../../sim/operations/journal.ts';
import type { Site } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import type { VmPrepareHandlers } from '../../../src/ports/preparations.ts';
import { embedderRefusalError } from '../../../src/protocols/vms/preparation.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';

const SEEDS = Number(process.env['DWCP_TEST_SEEDS'] ?? 6);

interface Consent {
  readonly host: string;
  readonly vm: string;
  readonly fromUs: number;
  /** When the attempt ended. An agent's crash ends none. */
  toUs: number;
  /** The copy that the host had then. One that arrived paused executes only later. */
  instance?: number | undefined;
}

function program(site: Site, host: SimHost, consents: Consent[]): VmPrepareHandlers {
  const random = host.random('program');
  const prepare: VmPrepareHandlers['prepare'] = ({ vm }, done) => {
    const attempts = (): Consent[] =>
      consents.filter((each) => each.host === host.name && each.vm === vm);
    const isHeld = attempts().some(({ toUs }) => toUs === Infinity);
    let consent: Consent | null = null;
    let hasEnded = false;
    host.after(isHeld || site.isCalm ? 100 : random.below(500_000), 'prepare', () => {
      if (hasEnded || (!isHeld && !site.isCalm && random.below(5) === 0))
        return done(failed(embedderRefusalError(vm, host.name, 'not now')));
      consent = { host: host.name, vm, fromUs: site.world.nowUs, toUs: Infinity };
      consents.push(consent);
      done(succeeded(undefined));
    });
    return () => {
      hasEnded = true;
      if (consent === null) return;
      consent.toUs = site.world.nowUs;
      const isHere = (copy: Copy): boolean => copy.process.vm === vm && site.copies.isListed(copy);
      consent.instance = site.copies.on(host).find(isHere)?.process.instance;
    };
  };
  return { isPreparationNeeded: () => true, prepare };
}

test("a VM starts or arrives on a host only while an approval from that host's preparation hook is in effect", () => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const consents: Consent[] = [];
    const sites: Site[] = [];
    const managedSinceUs = new Map<string, number>();
    const scenario = operationsScenario({
      onRun: ({ site }) => {
        sites.push(site);
        site.journal.on('entry', (_, { vm }) => {
          if (!managedSinceUs.has(vm)) managedSinceUs.set(vm, site.world.nowUs);
        });
        site.journal.on('agentStarted', (host, { node }) => {
          node.view.embedderPreparations = program(site, host, consents);
        });
      },
    });
    assert.equal(simulate(scenario, { seed }).violation, null, `seed ${seed}`);
    const seen = new Set<number>();
    for (const { vm, host, instance, atUs } of sites[0]?.agents.log.starts ?? []) {
      // A domain may run before it is adopted.
      const isJudged = !seen.has(instance) && atUs >= (managedSinceUs.get(vm) ?? Infinity);
      seen.add(instance);
      const covers = (each: Consent): boolean =>
        each.host === host &&
        each.vm === vm &&
        each.fromUs <= atUs &&
        (atUs <= each.toUs || each.instance === instance);
      assert.ok(!isJudged || consents.some(covers), `seed ${seed}: ${vm} on ${host} at ${atUs}`);
    }
    assert.ok(consents.length > 0);
  }
});
