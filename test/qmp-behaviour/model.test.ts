/** The QMP suite on the simulator's model of QEMU. */
import { ModelFixture } from './model-fixture.ts';
import { qmpBehaviour } from './suite.ts';

qmpBehaviour(() => new ModelFixture());
