/** The checkers of the `rdma` scenario, which observe the NICs and both agents. */

import type { VersionedMemory } from '../../rdma/memory.ts';
import type { Chunk, NicObserver } from '../../rdma/queue-pair.ts';
import type { RdmaRegion } from '../../rdma/region.ts';
import { RdmaCredits } from './credits.ts';
import { RdmaPageWriteChecker } from './page-writes.ts';
import { RdmaPaths } from './paths.ts';
import { RdmaRegions } from './regions.ts';
import { RdmaWrites } from './writes.ts';

export class RdmaWatch implements NicObserver {
  readonly pageWrites: RdmaPageWriteChecker = new RdmaPageWriteChecker();
  readonly writes: RdmaWrites = new RdmaWrites();
  readonly paths: RdmaPaths = new RdmaPaths();
  readonly credits: RdmaCredits = new RdmaCredits();
  readonly regions: RdmaRegions = new RdmaRegions();

  left(region: RdmaRegion): void {
    this.regions.left(region);
  }

  placed(region: RdmaRegion, page: number, version: number, seq: number): void {
    this.writes.placed(region, page, version);
    this.paths.placed(region.session, page, seq);
  }

  opens(session: number, memory: VersionedMemory, slots: number): void {
    this.writes.opens(session, memory);
    this.credits.opens(session, slots);
  }

  posted(session: number, chunk: Chunk, isZeroCopy: boolean): void {
    this.paths.posted(session, chunk, isZeroCopy);
    this.credits.posted(session, chunk.seq);
  }
}
