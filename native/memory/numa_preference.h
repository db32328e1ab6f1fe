// The kernel places a new page by the policy of the thread that first writes to it, unless the
// mapping has its own. Here that thread is the agent's, so it takes the VM's nodes while it writes.
#pragma once
#include <linux/mempolicy.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cstdint>

#include "memory/seccomp.h"

namespace dwcp {

// Applies to this thread, while it exists. Before Linux 5.15 only a single node can be preferred.
class NumaPreference {
 public:
  // `nodes` has a bit for each node. With 0, the policy stays as it is.
  explicit NumaPreference(uint64_t nodes) {
    if (nodes == 0 || !MaySetPolicy()) return;
    if (syscall(SYS_get_mempolicy, &former_mode_, former_nodes_, kNodesMax, nullptr, 0) != 0)
      return;
    const int mode = (nodes & (nodes - 1)) == 0 ? MPOL_PREFERRED : kPreferredMany;
    // The kernel reads one bit less than it is told.
    is_set_ = syscall(SYS_set_mempolicy, mode, &nodes, 8 * sizeof nodes + 1) == 0;
  }
  ~NumaPreference() {
    if (is_set_) syscall(SYS_set_mempolicy, former_mode_, former_nodes_, kNodesMax + 1);
  }
  NumaPreference(const NumaPreference&) = delete;
  NumaPreference& operator=(const NumaPreference&) = delete;

 private:
  static constexpr int kPreferredMany = 5;  // older headers lack MPOL_PREFERRED_MANY
  static constexpr uint64_t kNodesMax = 1024;

  static bool MaySetPolicy() {
    try {
      static const bool survives = SurvivesCalls([] {
        syscall(SYS_get_mempolicy, nullptr, nullptr, 0, nullptr, 0);
        syscall(SYS_set_mempolicy, MPOL_DEFAULT, nullptr, 0);
      });
      return survives;
    } catch (const std::system_error&) {
      return false;
    }
  }

  bool is_set_ = false;
  int former_mode_ = MPOL_DEFAULT;
  uint64_t former_nodes_[kNodesMax / 64] = {};
};

}  // namespace dwcp
