/** The ports of a host in a scenario without defined VMs or fencing. */
import type { VmHostServices } from '../../src/ports/vms.ts';
import { DwcpError, failed } from '../../src/util/errors.ts';

const unsupported = (): DwcpError =>
  new DwcpError('ERR_DWCP_UNSUPPORTED', 'this scenario has no defined VMs and no fencing');

export const NO_VM_PORTS: VmHostServices = {
  check: unsupported,
  open: (_vm, _spec, done) => done(failed(unsupported())),
  lastImageEpoch: () => 0,
  fence: (_host, done) => {
    done(failed(unsupported()));
    return () => {};
  },
};
