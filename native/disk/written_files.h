// Searches /proc for the files that processes have open for writing, without touching any of them.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace dwcp::disk {

// Each field of the answer ends with a zero byte. A process has its pid, its `stat`, its binary,
// whether it is in another network namespace, and the number of its files, or -1 if they may not be
// seen. Each file then has its descriptor, its path, and a text that tells it from later files of
// that path.
std::string FindWrittenFiles(const std::vector<int64_t>& skipped_pids);

}  // namespace dwcp::disk
