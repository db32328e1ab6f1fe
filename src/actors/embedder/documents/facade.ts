/** Assembles `node.documents` and `node.elect` from the parts of a node. */
import type { DwcpNode } from '../../../api.ts';
import { assert } from '../../../util/assert.ts';
import type { Protocol, ProtocolParts } from '../../protocols.ts';
import { Elections } from '../elections/facade.ts';
import type { EmbedderParts } from '../parts.ts';
import type { Succession } from '../succession.ts';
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
        this.#parts = parts;
        return proposer.actor;
      },
    },
  ];
  #spawned: Omit<CollectionParts, keyof EmbedderParts> | null = null;
  #parts: ProtocolParts | null = null;
  #elections: Elections | null = null;

  start(embedder: EmbedderParts, succession: Succession): Pick<DwcpNode, 'documents' | 'elect'> {
    assert(this.#spawned !== null && this.#parts !== null, 'a running node has its protocols');
    const { calls, onException } = embedder;
    const elections = new Elections(this.#parts, embedder, succession);
    this.#elections = elections;
    const parts = { ...this.#spawned, calls, onException };
    return {
      documents: (name, options) => new Collection(parts, name, options),
      elect: (name, options, callback) => elections.elect(name, options, callback),
    };
  }

  warnings(): readonly string[] {
    return this.#elections?.warnings() ?? [];
  }

  async stop(): Promise<void> {
    await this.#elections?.stop();
  }
}
