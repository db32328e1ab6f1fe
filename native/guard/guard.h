// The guard's list of VMs, and the rule that ties the watchdog to it: the watchdog is neither fed
// nor opened while a VM is past its deadline, was not parked, and may still write.
#pragma once
#include <future>
#include <list>
#include <memory>
#include <string>

#include "guard/message.h"
#include "guard/watchdog.h"

namespace dwcp {

class Guard {
 public:
  // Carries on with the list that an earlier guard has left at `list_path`.
  Guard(std::string list_path, std::unique_ptr<Watchdog> watchdog);

  // Kills what is due, and feeds the watchdog if it may.
  void Enforce();
  // Throws with the reason and a hint.
  Message Answer(const Message& request);
  // Disarms the watchdog and returns true, unless a VM still depends on it.
  bool TryRetire();

  // There is neither a VM nor an armed watchdog.
  bool is_idle() const { return entries_.empty() && device_.empty(); }

 private:
  struct Entry {
    Vm vm;
    // Valid from the kill until the writers have exited and are flushed.
    std::future<void> stopping{};
    // False once its agent has dropped it. It stays until it has stopped.
    bool is_listed = true;
  };

  void Watch(const std::string& agent, const std::vector<Vm>& vms);
  void Update(const std::string& agent, const std::vector<Vm>& vms);
  void Add(const std::string& agent, const std::vector<Vm>& vms);
  bool EnforceOn(Entry& entry);
  void DropUnlisted();
  void Arm();
  void Disarm();
  bool IsOverdue() const;
  void Save() const;
  void TrySave() const;

  std::string list_path_;
  std::unique_ptr<Watchdog> watchdog_;
  // The device that is running, even if only an earlier guard has opened it.
  std::string device_;
  std::list<Entry> entries_;
  uint64_t next_feed_us_ = 0;
};

}  // namespace dwcp
