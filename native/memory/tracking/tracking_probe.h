// Tests whether dirty tracking works with this kernel and this user, by trying it.
#pragma once

namespace dwcp {

// Each probe tracks a few pages, writes some and scans. A probe throws std::system_error: with the
// step that the kernel refused, ENOTSUP if the scan finds nothing, or EIO for wrong pages.
void ProbePagemapScan();
void ProbeSoftDirty();
// Probes the tracking of another process that does not cooperate, punched holes included.
void ProbeOutside();

}  // namespace dwcp
