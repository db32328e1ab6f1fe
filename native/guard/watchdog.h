// The watchdog that resets the host unless it is fed.
#pragma once
#include <cstdint>
#include <memory>
#include <string>

namespace dwcp {

// Destroying an armed watchdog leaves it running, as the death of the process does.
class Watchdog {
 public:
  virtual ~Watchdog() = default;

  // Opens and feeds `device`, or if that is empty the best one. Throws with the reason and a hint.
  virtual void Arm(const std::string& device) = 0;
  virtual void Feed() = 0;
  // Does nothing if the driver cannot stop, and then the device must still be fed.
  virtual void Disarm() = 0;
  // Called instead of Feed.
  virtual void Starve() {}

  // The open device. Empty while disarmed.
  virtual std::string device() const = 0;
  // These two describe the open device, or else the one that Arm would probably open.
  virtual std::string kind() const = 0;
  virtual uint64_t timeout_ms() const = 0;
};

// A hardware watchdog, or else softdog.
std::unique_ptr<Watchdog> KernelWatchdog();

// For tests. It only logs that it would reset the host.
std::unique_ptr<Watchdog> StandInWatchdog(uint64_t timeout_ms);

}  // namespace dwcp
