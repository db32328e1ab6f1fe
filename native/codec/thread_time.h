// This thread's processor time, so that other load on the machine does not count against a codec.
#pragma once
#include <time.h>

#include <cstdint>

namespace dwcp {

inline uint64_t ThreadUs() {
  timespec now;
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1000000 + static_cast<uint64_t>(now.tv_nsec) / 1000;
}

}  // namespace dwcp
