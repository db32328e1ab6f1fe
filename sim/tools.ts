/** The exports for `dwcp sim`. The tripwires load first. */
import './tripwires.ts';

export { type CampaignOptions, type CampaignSummary, runCampaign } from './campaign/campaign.ts';
export { loadScenario, loadScenarios } from './campaign/registry.ts';
export { reportOf, type SeedReport } from './campaign/seed-run.ts';
export { runTwins, TWINS_PARTS, type TwinsSummary } from './campaign/twins.ts';
export { checkHistory } from './history-file.ts';
export { type BugReport, type MuseumSummary, runMuseum } from './museum/museum.ts';
export { parseReplay, type Replay, recordReplay, runReplay } from './replay.ts';
export { shrink } from './shrink.ts';
export { recordTimeline, timelineHtml } from './viewer/timeline.ts';
export { toPlain } from './world/plain.ts';
export { inOwnTask } from './world/promises.ts';
export { configure } from './world/simulate.ts';
