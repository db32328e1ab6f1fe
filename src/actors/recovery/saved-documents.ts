/** The embedder's documents in a backup: how they are saved, checked and written back. */

import { z } from 'zod';
import type { DwcpNode } from '../../api/node.ts';
import { COLLECTION_LIMITS, type DocumentVersion } from '../../ports/ownership/collections.ts';
import { type Completion, type DwcpError, failed, succeeded } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';
import { utf8Length } from '../../util/utf8.ts';
import { collectionName, documentName } from '../embedder/documents/arguments.ts';
import { encodeValue } from '../embedder/documents/values.ts';

export type SavedDocument = Parsed<typeof documentSchema>;

const asIs = (value: unknown): unknown => value;

const documentSchema = z.object({
  collection: collectionName,
  name: documentName,
  /** The value stays text, because indenting a deep one could make it a hundred times larger. */
  json: z.string(),
});

/** Accepts only what a cluster can hold. The limits come first, as they bound the later checks. */
export const documentsSchema: z.ZodType<readonly SavedDocument[]> = z
  .array(z.unknown())
  .max(COLLECTION_LIMITS.documents)
  .pipe(z.array(documentSchema))
  .refine((all) => new Set(all.map(keyOf)).size === all.length && fitsQuota(all))
  .pipe(z.array(documentSchema.extend({ json: z.string().refine(isValidDocumentJson) })));

export function keyOf({ collection, name }: SavedDocument): string {
  return `${collection}/${name}`;
}

export function savedDocuments(
  byKey: ReadonlyMap<string, DocumentVersion>,
): readonly SavedDocument[] {
  return [...byKey]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, { text }]) => {
      const slash = key.indexOf('/');
      return { collection: key.slice(0, slash), name: key.slice(slash + 1), json: text };
    });
}

/** Completes with false if the document exists, and then leaves it unchanged. */
export function createDocument(
  documents: DwcpNode['documents'],
  { collection, name, json }: SavedDocument,
  done: Completion<boolean>,
): void {
  documents(collection, { parse: asIs })
    .put(name, JSON.parse(json), { ifRevision: 0 })
    .then(
      () => done(succeeded(true)),
      (error: DwcpError) =>
        done(error.code === 'ERR_DWCP_CONFLICT' ? succeeded(false) : failed(error)),
    );
}

function fitsQuota(all: readonly SavedDocument[]): boolean {
  const sizeBytes = all.reduce((sum, each) => sum + utf8Length(keyOf(each) + each.json), 0);
  return sizeBytes <= COLLECTION_LIMITS.totalBytes;
}

function isValidDocumentJson(json: string): boolean {
  try {
    encodeValue('restore a document', JSON.parse(json), asIs);
    return true;
  } catch {
    return false;
  }
}
