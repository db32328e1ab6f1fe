/** Finds the NVRAM files and TPM states that libvirt would replace with blank ones. */
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { storage } from '../../storage/storage.ts';
import { COPY_SUFFIX } from './hook-state.ts';

/** State is read into memory. The UEFI variables of an ARM machine take 64 MiB. */
export const STATE_BYTES_MAX: number = 128 * 2 ** 20;
/** Where swtpm's state is, below the path that a domain names or libvirt derives from its UUID. */
const TPM_STATE_FILES = [
  '',
  '/tpm2/tpm2-00.permall',
  '/tpm1.2/tpm-00.permall',
  '/tpm2-00.permall',
  '/tpm-00.permall',
];

/** Implements `VmHostServices.findMissingState`. */
export async function findMissingState(paths: readonly string[]): Promise<readonly string[]> {
  const missing: string[] = [];
  for (const path of paths) if (!(await hasState(path))) missing.push(path);
  return missing;
}

/** The files that may hold the state at this path. */
export function stateFilePathsOf(path: string): readonly string[] {
  return TPM_STATE_FILES.map((each) => path + each);
}

async function hasState(path: string): Promise<boolean> {
  // The hook puts its copy of a TPM's directory back by itself.
  const inCopy = TPM_STATE_FILES.slice(1).map((file) => path + COPY_SUFFIX + file);
  for (const file of [...stateFilePathsOf(path), ...inCopy])
    if (await hasContent(file)) return true;
  return false;
}

/** Only swtpm's user may look into its directory on a file server that squashes root. */
function hasContent(file: string): Promise<boolean> {
  return storage.stat(file).then(
    (status) => status.isBlockDevice() || (status.isFile() && status.size > 0),
    (error) => nullIfAbsentOrDenied(error, file) ?? error.code === 'EACCES',
  );
}
