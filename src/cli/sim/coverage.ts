/** Says what a campaign reached, so that its reader can tell how much a pass means. */
import type { CampaignSummary } from '../../../sim/campaign/campaign.ts';

export function describeCoverage(summary: CampaignSummary): readonly string[] {
  const { scenario, seeds, faults, errors, warnings } = summary;
  const lines = [`faults: ${formatCounts(faults, (kind) => !kind.startsWith('buggify/'))}`];
  if (scenario !== 'simulateCluster') return lines;
  return [
    ...lines,
    `errors that the agents got: ${formatCounts(errors)}`,
    ...Object.entries(warnings).map(([text, count]) => `in ${count} of ${seeds} seeds, ${text}`),
  ];
}

function formatCounts(
  counts: Readonly<Record<string, number>>,
  isShown: (name: string) => boolean = () => true,
): string {
  const shownCounts = Object.entries(counts).filter(([name]) => isShown(name));
  const items = shownCounts
    .sort(([, a], [, b]) => b - a)
    .map(([name, count]) => `${count} ${name}`);
  return items.join(', ') || 'none';
}
