/** Tells whether a TCP port is in use, without binding it or connecting to it. */
import { isIPv4 } from 'node:net';
import { readTextOrEmpty } from '../../process/find.ts';

/** A line of `/proc/net/tcp` for a listening socket, with its address and port in hexadecimal. */
const LISTENING_ROW_PATTERN = /^ *\d+: ([0-9A-F]+):([0-9A-F]{4}) \S+ 0A /gm;

/** An empty `host` means every address. A host name is not resolved, and meets only wildcards. */
export function isPortTaken(host: string, port: number): boolean {
  const address = host === 'localhost' ? '127.0.0.1' : host;
  const bytes = isIPv4(address) ? address.split('.').map(Number) : [];
  const addressHex = Buffer.from(bytes.reverse()).toString('hex').toUpperCase();
  const isWildcardAddress = ['', '0.0.0.0', '::'].includes(address);
  const table = readTextOrEmpty('/proc/net/tcp') + readTextOrEmpty('/proc/net/tcp6');
  return [...table.matchAll(LISTENING_ROW_PATTERN)].some(
    ([, listenAddressHex = '', portHex = '']) =>
      Number.parseInt(portHex, 16) === port &&
      (isWildcardAddress || listenAddressHex === addressHex || /^0+$/.test(listenAddressHex)),
  );
}
