/** For .ci/run: exits with 1, and says why, when this machine's KVM cannot run the firmware guest. */
import { whyNoKvm } from '../../src/cli/demo/kvm-trial.ts';
import { fetchDemoQemu } from '../../src/lab/linux-guest.ts';

const reason = await whyNoKvm(await fetchDemoQemu());
if (reason !== null) {
  console.error(`no usable KVM: ${reason}`);
  process.exitCode = 1;
}
