import type { DwcpNode } from '../../../api.ts';
import type { Protocol } from '../../protocols.ts';
import type { EmbedderParts } from '../parts.ts';

export class EmbedderStreams {
  readonly protocols: readonly Protocol[] = [];

  start(_parts: EmbedderParts): DwcpNode['streams'] {
    return undefined as never;
  }
}
