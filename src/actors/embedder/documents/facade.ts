/** Assembles `node.documents` from the parts of a node. */
import type { DwcpNode } from '../../../api.ts';
import { assert } from '../../../util/assert.ts';
import type { Protocol } from '../../protocols.ts';
import type { EmbedderParts } from '../parts.ts';
import { changesOf } from './changes.ts';
import { Collection, type CollectionParts } from './collection.ts';
import { DocumentProposer } from './proposer.ts';

export class EmbedderDocuments {
  readonly protocols: readonly Protocol[] = [
    {
      prefix: 'documents',
      spawn: (host, parts) => {
        const { applied, view } = parts;
        const proposer = new DocumentProposer(host, parts);
        this.#spawned = { applied, proposer, changes$: changesOf(applied, view.events$) };
        return proposer.actor;
      },
    },
  ];
  #spawned: Omit<CollectionParts, keyof EmbedderParts> | null = null;

  start({ calls, onException }: EmbedderParts): DwcpNode['documents'] {
    assert(this.#spawned !== null, 'a running node has spawned its protocols');
    const parts = { ...this.#spawned, calls, onException };
    return (name, options) => new Collection(parts, name, options);
  }
}
