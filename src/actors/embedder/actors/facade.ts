import type { DwcpNode, StartNodeOptions } from '../../../api.ts';
import type { Protocol } from '../../protocols.ts';
import type { EmbedderParts } from '../parts.ts';

export class EmbedderActors {
  readonly protocols: readonly Protocol[] = [];

  constructor(_definitions: NonNullable<StartNodeOptions['actors']>) {}

  start(_parts: EmbedderParts): DwcpNode['actor'] {
    return undefined as never;
  }
}
