// One open watchdog of the kernel. Destroying it leaves it running, unless it was stopped.
#pragma once
#include <memory>
#include <string>

#include "memory/tracking/descriptor.h"

namespace dwcp {

class WatchdogDevice {
 public:
  // Starts and feeds it. Returns null, and logs why, if it cannot be opened or relied on.
  static std::unique_ptr<WatchdogDevice> Open(const std::string& path, int timeout_sec);

  void Feed();
  // False if the driver cannot stop.
  bool Stop();

  const std::string& path() const { return path_; }
  const std::string& identity() const { return identity_; }
  // The longest time from a feeding to the reset.
  int timeout_sec() const { return timeout_sec_; }
  // The reset may also come after half of that time.
  bool may_fire_at_half_time() const;

 private:
  WatchdogDevice(std::string path, int fd) : path_(std::move(path)), file_(fd, "open") {}

  // Returns what makes the device unusable, or null.
  const char* Configure(int timeout_sec);

  std::string path_;
  Descriptor file_;
  std::string identity_;
  int timeout_sec_ = 0;
};

}  // namespace dwcp
