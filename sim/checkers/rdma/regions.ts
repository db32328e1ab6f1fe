import type { RdmaRegion } from '../../rdma/region.ts';

export class RdmaRegions {
  finding: string | null = null;

  left({ isRegistered, session }: RdmaRegion): void {
    if (isRegistered) return;
    this.finding ??= `a card reads memory of session ${session} that was given back`;
  }
}
