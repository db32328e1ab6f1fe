/** The libvirt suite on the simulator's model of libvirtd. */
import { modelFixture } from './model-fixture.ts';
import { libvirtBehaviour } from './suite.ts';

libvirtBehaviour(modelFixture);
