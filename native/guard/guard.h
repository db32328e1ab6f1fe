// The guard's list of VMs, and the rule that ties the watchdog to it: the watchdog is neither fed
// nor opened while a VM is past its deadline, was not parked, and may still write.
#pragma once
#include <list>
#include <memory>
#include <string>

#include "guard/guarded_vm.h"
#include "guard/message.h"
#include "guard/watchdog.h"

namespace dwcp {

class Guard {
 public:
  // Carries on with the list that an earlier guard has left at `list_path`.
  Guard(std::string list_path, std::unique_ptr<Watchdog> watchdog);

  // Stops what is due, and feeds the watchdog if it may.
  void Enforce();
  // Throws with the reason and a hint.
  Message Answer(const Message& request);
  // Returns whether the guard may exit. If so it disarms the watchdog, unless writes are held back.
  bool TryRetire();

  // There is neither a VM nor an armed watchdog.
  bool is_idle() const { return entries_.empty() && device_.empty(); }
  // The watchdog is starving.
  bool IsOverdue() const;

 private:
  void Watch(const std::string& agent, const std::vector<Vm>& vms);
  void Update(const std::string& agent, const std::vector<Vm>& vms);
  void Add(const std::string& agent, const std::vector<Vm>& vms);
  bool StepAll();
  void Apply(bool has_changed);
  void Arm();
  void Disarm();
  Endpoints Blocked() const;
  uint64_t GraceMs() const;
  void Save() const;
  void TrySave() const;

  std::string list_path_;
  std::unique_ptr<Watchdog> watchdog_;
  // The device that is running, even if only an earlier guard has opened it.
  std::string device_;
  Blocks blocks_;
  std::list<GuardedVm> entries_;
  uint64_t next_feed_us_ = 0;
  uint64_t starving_since_us_ = UINT64_MAX;
};

}  // namespace dwcp
