/** Runs before dwcp drops or replaces a definition, which an operator may have edited unnoticed. */
import { type DomainId, type LibvirtConnection, XML_FLAGS } from '../../ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../ports/libvirt/host.ts';
import { definitionChecksum } from '../../protocols/libvirt/definition.ts';
import { call, type Steps } from '../../util/steps.ts';

export const DEFINITION_XML_FLAGS: number =
  XML_FLAGS.secrets | XML_FLAGS.inactive | XML_FLAGS.migratable;

/** `knownChecksum` is that of the definition which the cluster has. */
export function* keepDefinitionIfChanged(
  host: Pick<LibvirtDriverHost, 'keepDefinition'>,
  libvirt: LibvirtConnection,
  id: DomainId,
  knownChecksum: number | undefined,
): Steps<void> {
  const xml = yield* call<string>((done) => libvirt.xml(id, DEFINITION_XML_FLAGS, done));
  if (definitionChecksum(xml) !== knownChecksum)
    yield* call<void>((done) => host.keepDefinition(id, xml, done));
}
