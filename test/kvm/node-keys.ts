/** The certificates for two-nodes.ts. The KVM lab gets them from outside, because the library is slow to load. */
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';

export async function saveNodeKeys(directory: string): Promise<void> {
  const authority = await createAuthority();
  for (const id of ['a', 'b']) saveNodeIdentity(directory, await issueNodeIdentity(authority, id));
}
