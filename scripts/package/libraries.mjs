// What the package's ELF files may ask of a host, and the check that they ask for no more.
import { execFileSync } from 'node:child_process';
import { basename } from 'node:path';

export const LIBRARY_DEPENDS = 'libc6 (>= 2.34), libgcc-s1 (>= 11), libstdc++6 (>= 11)';
const LIBRARIES = /^(?:ld-linux.*|lib(?:c|m|dl|rt|util|pthread|gcc_s|stdc\+\+))\.so/;
/** The latest symbol versions of glibc 2.34 and GCC 11. */
const LATEST = { GLIBC: '2.34', GCC: '7.0.0', GLIBCXX: '3.4.29', CXXABI: '1.3.13' };

/** One sentence for each need that neither `LIBRARY_DEPENDS` nor another of these files meets. */
export function unmetNeeds(files) {
  const bundled = new Set(files.map((file) => basename(file)));
  return files.flatMap((file) => {
    const headers = execFileSync('objdump', ['-p', file], {
      encoding: 'utf8',
      env: { ...process.env, LC_ALL: 'C' },
    });
    const libraries = [...headers.matchAll(/NEEDED +(\S+)/g)]
      .map(([, name]) => name)
      .filter((name) => !bundled.has(name) && !LIBRARIES.test(name));
    const versions = [...headers.matchAll(/required from (\S+):((?:\n +0x.*)+)/g)]
      .flatMap(([, name, lines]) => (bundled.has(name) ? [] : lines.match(/\S+$/gm)))
      .filter((version) => !isProvided(version));
    return [...libraries, ...versions].map((need) => `${basename(file)} needs ${need}`);
  });
}

function isProvided(version) {
  const [, family, number] = /^([A-Z]+)_([\d.]+)$/.exec(version) ?? [];
  return family in LATEST && number.localeCompare(LATEST[family], 'en', { numeric: true }) <= 0;
}
