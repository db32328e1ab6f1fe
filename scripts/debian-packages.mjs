// Unpacks Debian packages into dwcp's cache, with private package lists. It needs no root and leaves the system alone.
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { cache, locked } from './cache.mjs';
import { download } from './download.mjs';

export const CODENAMES = { 12: 'bookworm', 13: 'trixie' };
const OS_RELEASE = existsSync('/etc/os-release') ? readFileSync('/etc/os-release', 'utf8') : '';
export const CODENAME = /^VERSION_CODENAME=(\w+)/m.exec(OS_RELEASE)?.[1];
const apt = join(cache, 'apt');

/**
 * Downloads a Debian package and the dependencies that this machine lacks, unpacks them into the
 * cache once, and returns that directory. Errors include `hint`.
 */
export function fetched(name, wanted, needed, hint, suite = null) {
  try {
    return madeOnce(name, wanted, needed, suite);
  } catch (error) {
    throw new Error(`${error.message}\n${hint}`);
  }
}

function madeOnce(name, wanted, needed, suite) {
  const tree = join(cache, name);
  if (isComplete(tree)) return tree;
  return locked(() => {
    if (isComplete(tree)) return tree;
    console.error(`dwcp: fetching ${wanted} into ${cache} (once)`);
    updateLists(suite);
    const archives = join(cache, `${name}-archives`);
    mkdirSync(join(archives, 'partial'), { recursive: true });
    const files = downloadInto(archives, wanted, needed, suite);
    const unpacking = `${tree}.${process.pid}`;
    mkdirSync(unpacking, { recursive: true });
    for (const file of files) run('dpkg-deb', ['-x', join(archives, file), unpacking]);
    writeFileSync(join(unpacking, 'complete'), '');
    rmSync(tree, { recursive: true, force: true });
    renameSync(unpacking, tree);
    rmSync(archives, { recursive: true, force: true });
    return tree;
  });
}

/** A tree that holds nothing but its mark was a failed download. */
function isComplete(tree) {
  return existsSync(join(tree, 'complete')) && readdirSync(tree).length > 1;
}

/** Returns the names of the downloaded files. */
function downloadInto(archives, wanted, needed, suite) {
  const release = suite === null ? [] : ['-t', suite];
  // A kernel's metapackage is empty, and apt would skip the image if this machine has it installed.
  const images = runApt('apt-cache', [...release, 'depends', wanted]).match(
    /(?<=: )linux-image-\d\S+/g,
  );
  const named = [...new Set([wanted, ...(images ?? []), ...needed])];
  const into = ['-o', `Dir::Cache::archives=${archives}/`, '-y', '-d', '--no-install-recommends'];
  runApt('apt-get', [...into, ...release, 'install', ...named]);
  // `install` leaves out what this machine has, or is installing at this moment.
  runApt('apt-get', [...release, 'download', ...named], archives);
  const files = readdirSync(archives).filter((file) => file.endsWith('.deb'));
  const missing = named.filter((name) => !files.some((file) => file.startsWith(`${name}_`)));
  if (missing.length > 0) throw new Error(`apt did not download ${missing.join(', ')}`);
  return files;
}

/** The record of each package in Debian's archive, as text. */
export function packageRecords() {
  return locked(() => {
    updateLists(null);
    return runApt('apt-cache', ['dumpavail']).trim().split('\n\n');
  });
}

/** The lines of sources.list for a release with its updates, and for further suites. */
export function sourcesOf(release, others = []) {
  const line = (archive, suite) =>
    `deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/${archive} ${suite} main`;
  const suites = [...new Set([release, `${release}-updates`, ...others])];
  return [
    ...suites.map((suite) => line('debian', suite)),
    line('debian-security', `${release}-security`),
  ];
}

function updateLists(wantedSuite) {
  if (!Object.values(CODENAMES).includes(CODENAME)) {
    throw new Error('it is not on this machine, and dwcp can download it only on Debian 12 and 13');
  }
  mkdirSync(join(apt, 'lists/partial'), { recursive: true });
  mkdirSync(join(apt, 'cache'), { recursive: true });
  const sources = sourcesOf(CODENAME, wantedSuite === null ? [] : [wantedSuite]);
  writeFileSync(join(apt, 'sources.list'), `${sources.join('\n')}\n`);
  // Without this option a failed download of a package list is only a warning, and QEMU would later
  // seem not to exist.
  runApt('apt-get', ['-o', 'APT::Update::Error-Mode=any', 'update']);
}

function runApt(program, args, cwd) {
  const settings = {
    'Dir::Etc::sourcelist': join(apt, 'sources.list'),
    'Dir::Etc::sourceparts': '-',
    'Dir::State::lists': join(apt, 'lists'),
    'Dir::State::extended_states': join(apt, 'extended_states'),
    'Dir::Cache': join(apt, 'cache'),
    'Debug::NoLocking': '1',
    'APT::Sandbox::User': '',
    'Acquire::Languages': 'none',
    'Acquire::Retries': '2',
    'Acquire::http::Timeout': '30',
  };
  const options = Object.entries(settings).flatMap(([key, value]) => ['-o', `${key}=${value}`]);
  return run(program, ['-q', ...options, ...args], cwd);
}

function run(command, args, cwd) {
  const result = download(command, args, { cwd, timeout: 600_000 });
  if (result.status === 0) return result.stdout;
  const said = `${result.error?.message ?? ''}${result.stderr ?? ''}`.trim().slice(-800);
  throw new Error(`${command} failed: ${said}`);
}
