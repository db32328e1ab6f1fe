// The watchdog that resets the host unless it is fed.
#pragma once
#include <cstdint>
#include <memory>
#include <set>
#include <string>

namespace dwcp {

// Destroying an armed watchdog leaves it running, as the death of the process does.
class Watchdog {
 public:
  virtual ~Watchdog() = default;

  // Opens and feeds what an earlier `device()` has named, or if that is empty the best devices.
  // Throws with the reason and a hint.
  virtual void Arm(const std::string& device) = 0;
  virtual void Feed() = 0;
  // Does nothing if the driver cannot stop, and then the device must still be fed.
  virtual void Disarm() = 0;
  // Called instead of Feed, as often.
  virtual void Starve() {}

  // The open devices, with a blank between them. Empty while disarmed.
  virtual std::string device() const = 0;
  // These two describe the open devices, or else those that Arm would probably open.
  virtual std::string kind() const = 0;
  virtual uint64_t timeout_ms() const = 0;
};

// softdog, and a hardware watchdog if there is one.
std::unique_ptr<Watchdog> KernelWatchdog();

// What KernelWatchdog would open, in three lines: its kind or "none", a summary, and a remedy.
// `own_devices` are those that a running guard has open.
std::string DescribeWatchdogs(const std::string& root, const std::set<std::string>& own_devices);

// For tests. It only logs that it would reset the host.
std::unique_ptr<Watchdog> StandInWatchdog(uint64_t timeout_ms);

}  // namespace dwcp
