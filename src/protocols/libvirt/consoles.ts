/** Where a running domain's VNC and SPICE consoles listen. */

import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { formatAddress } from '../../util/input/address.ts';
import { attributeAt, findAll } from './xml.ts';

/** As URLs, like those of plain QEMU. Only the live XML has the ports that libvirt chose. */
export function consoleUrlsOf(liveDomain: XmlElement): readonly string[] {
  return findAll(liveDomain, 'devices/graphics').flatMap((graphics) => {
    const { type, port, tlsPort, websocket, listen } = graphics.attributes;
    if (type !== 'vnc' && type !== 'spice') return [];
    const socket = attributeAt(graphics, 'listen', 'socket');
    if (socket !== undefined) return `${type}+unix://${socket}`;
    const host = attributeAt(graphics, 'listen', 'address') ?? listen ?? 'localhost';
    const portsByScheme = { [type]: port, 'spice+tls': tlsPort, ws: websocket };
    return Object.entries(portsByScheme)
      .filter(([, each]) => Number(each) > 0)
      .map(([scheme, each]) => `${scheme}://${formatAddress({ host, port: Number(each) })}`);
  });
}
