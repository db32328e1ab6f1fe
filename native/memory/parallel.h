// Spreads short work on memory over the cores that this process may use.
#pragma once
#include <sched.h>

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <future>
#include <vector>

namespace dwcp {

inline uint64_t UsableCores() {
  cpu_set_t allowed;
  // This fails only on a host with more cores than the set can hold.
  return sched_getaffinity(0, sizeof allowed, &allowed) == 0 ? CPU_COUNT(&allowed) : CPU_SETSIZE;
}

// For work that competes with the host's VMs for cores and for the memory bus.
inline uint64_t BackgroundThreadsMax() { return std::max<uint64_t>(8, UsableCores() / 2); }

// Calls `work(i)` for each i below `count`, on this thread and others. Rethrows an exception of
// `work` once all threads have ended.
template <typename Work>
void ForEachInParallel(uint64_t count, uint64_t threads_max, const Work& work) {
  std::atomic<uint64_t> next{0};
  const auto take = [&] {
    for (uint64_t i; (i = next++) < count;) work(i);
  };
  std::vector<std::future<void>> helpers;
  for (uint64_t left = std::min({count, threads_max, UsableCores()}); left > 1; left--) {
    // The library falls back to `deferred` if it cannot start a thread.
    helpers.push_back(std::async(std::launch::async | std::launch::deferred, take));
  }
  take();
  for (auto& helper : helpers) helper.get();
}

}  // namespace dwcp
