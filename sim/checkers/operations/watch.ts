/**
 * Attaches every checker to a site. Most checkers subscribe to the site's journal and report
 * violations themselves.
 */

import type { Site } from '../../operations/site/site.ts';
import { watchCoreRules } from '../core-rules/watch.ts';
import type { HeldCopies } from '../held-copies.ts';
import { watchLogRules } from '../log-rules/watch.ts';
import { OneRunner } from '../one-runner.ts';
import { watchAnswers } from './answers.ts';
import { Custody } from './custody.ts';
import { watchLibvirtd } from './domains.ts';
import { watchDrains } from './drains.ts';
import { watchExits } from './exits.ts';
import { watchFencing } from './fenced-first.ts';
import { watchFencingEnds } from './fencing-ends.ts';
import { watchFreezes } from './frozen-first.ts';
import { HealthyVms } from './healthy-vms.ts';
import { watchHistory } from './history.ts';
import { watchHolds } from './holds.ts';
import { watchHostRules } from './host-rules.ts';
import { watchImageRecords, watchImageReports } from './images.ts';
import { LastWrite } from './last-write.ts';
import { LeaseClaims } from './leases.ts';
import { watchStrayWriters } from './one-writer.ts';
import { watchPlans } from './plans.ts';
import { watchStates } from './same-state.ts';
import { SavedMemoryUse } from './saved-memory.ts';
import { watchShutdowns } from './shutdowns.ts';
import { watchStops } from './stops.ts';
import { watchSuspensions } from './suspension.ts';
import { watchThaws } from './thaws.ts';
import { Unanswered } from './unanswered.ts';

export interface SiteChecks {
  readonly oneRunner: OneRunner;
  readonly lastWrite: LastWrite;
  readonly leaseClaims: LeaseClaims;
  readonly savedMemory: SavedMemoryUse;
  readonly custody: Custody;
  readonly heldCopies: HeldCopies;
  readonly unanswered: Unanswered;
}

export function watchSite(site: Site): SiteChecks {
  const custody = new Custody(site);
  const leaseClaims = new LeaseClaims(site);
  new HealthyVms(site, leaseClaims);
  for (const watch of [
    watchAnswers,
    watchCoreRules,
    watchDrains,
    watchExits,
    watchFencing,
    watchFencingEnds,
    watchFreezes,
    watchHistory,
    watchHostRules,
    watchImageRecords,
    watchImageReports,
    watchLibvirtd,
    watchLogRules,
    watchPlans,
    watchShutdowns,
    watchStates,
    watchStops,
    watchStrayWriters,
    watchSuspensions,
    watchThaws,
  ])
    watch(site);
  return {
    oneRunner: new OneRunner(site.agents.log),
    lastWrite: new LastWrite(site),
    leaseClaims,
    savedMemory: new SavedMemoryUse(site),
    custody,
    heldCopies: watchHolds(site),
    unanswered: new Unanswered(site),
  };
}
