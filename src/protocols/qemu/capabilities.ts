/** The migration capabilities and parameters that dwcp sets, on either side. */
import type { QmpArguments } from '../../ports/qemu/process.ts';

/** Five announcements, with growing pauses in milliseconds. */
export const ANNOUNCE: QmpArguments = { initial: 50, max: 550, rounds: 5, step: 100 };

/** An operator's values of these parameters would change the stream or the time of the switchover. */
const NEUTRAL_PARAMETERS = { 'tls-creds': '', mode: 'normal', 'avail-switchover-bandwidth': 0 };

/** The arguments of `migrate-set-capabilities` for a destination, given the answer to `query-migrate-capabilities`. */
export function destinationCapabilities(
  answer: unknown,
  wishes: { readonly isDirect: boolean; readonly mayPostcopy: boolean },
): QmpArguments {
  const wanted: Readonly<Record<string, boolean>> = {
    'return-path': true,
    events: true,
    // The destination takes its disks only when it runs, so an abort leaves them to the source.
    'late-block-activate': true,
    'x-ignore-shared': wishes.isDirect,
    'postcopy-ram': wishes.mayPostcopy,
  };
  const found: readonly unknown[] = Array.isArray(answer) ? answer : [];
  const capabilities = found.map(Object).map(({ capability, state }) => ({
    capability,
    // The operator's backup bitmaps may go along.
    state: capability === 'dirty-bitmaps' ? state === true : wanted[capability] === true,
  }));
  return { capabilities };
}

/** The parameters to reset, given the answer to `query-migrate-parameters`. */
export function neutralParameters(answer: unknown): QmpArguments {
  const found = Object(answer);
  const others = Object.entries(NEUTRAL_PARAMETERS).filter(
    ([name, value]) => typeof found[name] === typeof value && found[name] !== value,
  );
  return Object.fromEntries(others);
}
