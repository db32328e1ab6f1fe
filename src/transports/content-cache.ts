/** Opens a host's content cache, and turns each failure into an error with a hint. */
import { readFileSync, statSync } from 'node:fs';
import { NativeContentCache } from '../native.ts';
import type { ContentCacheOptions } from '../ports/content-cache.ts';
import { DwcpError } from '../util/errors.ts';
import { shell } from '../util/shell.ts';

const SECRET_BYTES_MIN = 32;
const SECRET_BYTES_MAX = 4096;
const CACHE_BYTES_MIN = 2 ** 20;

const HINT_BY_ERRNO: Readonly<Record<string, string>> = {
  ENOTUNIQ: 'Give each agent a cache.dir of its own.',
  EMEDIUMTYPE:
    'Another version of dwcp wrote this cache: choose another cache.dir, or remove this one.',
  EACCES: 'Choose another cache.dir, or restore the secret that this cache was created with.',
  ENOENT: 'Create the parent directory first.',
};

export function openContentCache(options: ContentCacheOptions): NativeContentCache {
  const { dir, maxBytes } = options;
  if (!Number.isSafeInteger(maxBytes) || maxBytes < CACHE_BYTES_MIN) {
    throw new DwcpError('ERR_DWCP_CONFIG', `a content cache of ${maxBytes} bytes is too small`, {
      hint: 'Set cache.maxBytes to at least 1MiB.',
    });
  }
  const secret = readSecret(options.secretFile);
  try {
    return new NativeContentCache(dir, maxBytes, secret);
  } catch (cause) {
    const { message, errno } = cause as Error & { readonly errno?: string };
    throw new DwcpError('ERR_DWCP_STORAGE', message, {
      hint: HINT_BY_ERRNO[errno ?? ''] ?? 'Choose a cache.dir that this user may write.',
      ...(errno === undefined ? {} : { errno }),
      cause,
    });
  } finally {
    secret.fill(0);
  }
}

function readSecret(path: string): Uint8Array {
  const hint = `Create a secret, and copy it to every host: ${shell`openssl rand -hex 32 > ${path}`}; ${shell`chmod 600 ${path}`}`;
  try {
    if ((statSync(path).mode & 0o077) !== 0) {
      throw new DwcpError(
        'ERR_DWCP_IDENTITY',
        `refusing an unsafe key file for the content cache: other users can read the secret ${path}`,
        {
          hint: `Run: ${shell`chmod 600 ${path}`}`,
        },
      );
    }
    const text = readFileSync(path, 'latin1').trim();
    if (text.length >= SECRET_BYTES_MIN && text.length <= SECRET_BYTES_MAX) {
      return Buffer.from(text, 'latin1');
    }
  } catch (cause) {
    if (cause instanceof DwcpError) throw cause;
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    const message = `cannot read the secret ${path} (cache.secretFile): ${errno}`;
    throw new DwcpError('ERR_DWCP_IDENTITY', message, { hint, errno, cause });
  }
  throw new DwcpError(
    'ERR_DWCP_IDENTITY',
    `cache.secretFile has the wrong length: the secret ${path} must have ${SECRET_BYTES_MIN} to ${SECRET_BYTES_MAX} bytes`,
    { hint },
  );
}
