// Tests whether dirty tracking works with this kernel and this user, by trying it.
#pragma once

namespace dwcp {

// Each probe tracks a few pages, writes some and scans. A probe throws std::system_error: with the
// step that the kernel refused, ENOTSUP if the scan finds nothing, or EIO for wrong pages.
void ProbePagemapScan();
void ProbeSoftDirty();
// Tests tracking the writes and punched holes of another process, without that process's help.
void ProbeOutside();

}  // namespace dwcp
