import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The root of the checkout or the installed package, three levels above `dist/src/util`. */
export const checkout: string = join(dirname(fileURLToPath(import.meta.url)), '../../..');

export function nativeProgramPath(name: string): string {
  return join(checkout, 'native/build/Release', name);
}
