/** The addresses of a simulation, in which a host's name is its address. */
import type { AddressInfo } from 'node:net';
import { constants } from 'node:os';

/** The address of the test's own servers and clients. */
export const TEST_ADDRESS = 'test';
export const LOOPBACK_ADDRESS = '127.0.0.1';

export function isLoopback(address: string): boolean {
  return /^(?:localhost|127(?:\.\d+){3}|::1)$/i.test(address);
}

export function isWildcard(address: string): boolean {
  return address === '0.0.0.0' || address === '::';
}

export function addressInfo(address: string, port: number): AddressInfo {
  return { address, family: address.includes(':') ? 'IPv6' : 'IPv4', port };
}

/** An error with the message and the fields of Node's own. */
export function systemError(
  syscall: string,
  code: string,
  place?: { readonly address: string; readonly port: number },
): Error {
  const where = place === undefined ? '' : ` ${place.address}:${place.port}`;
  const errno = -Reflect.get(constants.errno, code);
  return Object.assign(new Error(`${syscall} ${code}${where}`), { errno, code, syscall, ...place });
}
