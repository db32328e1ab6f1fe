// Gets the cached writes of a process that has exited to their storage.
#pragma once
#include "guard/message.h"

namespace dwcp {

// Blocks until that is done, which may be never. It changes the credentials of the calling thread.
void Flush(const Writer& writer);

}  // namespace dwcp
