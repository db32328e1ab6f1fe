#include "guard/watchdog.h"

#include <algorithm>
#include <stdexcept>

#include "guard/system.h"
#include "guard/watchdog_choice.h"
#include "guard/watchdog_device.h"
#include "guard/watchdog_host.h"

namespace dwcp {
namespace {

constexpr int kWantedTimeoutSec = 10;

// A hardware watchdog and softdog together, because a driver cannot tell whether its device works.
class Kernel : public Watchdog {
 public:
  Kernel() {
    host_.is_virtual = IsVirtualMachine(host_.root);
    // Reopening must not wait for the disk, or it could feed a watchdog after a VM's deadline.
    LogFailure([&] {
      if (!IsContainer(host_.root) && IsAnyWatchdogRunning(host_)) EnsureSoftdog();
    });
  }

  void Arm(const std::string& device) override {
    RefuseContainer(host_.root);
    if (device.empty()) {
      OpenBest();
    } else {
      Reopen(device);
    }
    if (!hardware_ && !softdog_) {
      throw std::runtime_error(
          "it can open neither a hardware watchdog nor softdog\n"
          "See \"dwcp doctor\" and \"journalctl -u dwcp-guard\".");
    }
    fed_at_us_ = NowUs();
  }

  void Feed() override {
    fed_at_us_ = NowUs();
    if (softdog_) softdog_->Feed();
    if (hardware_) hardware_->Feed();
  }

  // A device that may fire at half time must not cut a flush short. softdog still resets on time,
  // and a kernel that hangs meanwhile is reset sooner than after a guard that dies.
  void Starve() override {
    if (!hardware_ || !softdog_ || !hardware_->may_fire_at_half_time()) return;
    if (NowUs() < fed_at_us_ + timeout_ms() * 1000 / 2) hardware_->Feed();
  }

  void Disarm() override {
    if (hardware_ && !hardware_->Stop()) return;
    hardware_.reset();
    if (softdog_ && softdog_->Stop()) softdog_.reset();
  }

  std::string device() const override {
    if (hardware_ && softdog_) return hardware_->path() + ' ' + softdog_->path();
    if (hardware_) return hardware_->path();
    return softdog_ ? softdog_->path() : "";
  }

  std::string kind() const override {
    const bool is_armed = hardware_ || softdog_;
    if (!is_armed) RefuseContainer(host_.root);
    const bool has_hardware = is_armed ? !!hardware_ : !ChooseWatchdogs(host_).hardware.empty();
    // An emulated watchdog is paused together with its machine.
    return has_hardware && !host_.is_virtual ? "hardware" : "software";
  }

  uint64_t timeout_ms() const override {
    const int softdog_sec = softdog_ ? softdog_->timeout_sec() : kWantedTimeoutSec;
    return 1000 * std::max(softdog_sec, hardware_ ? hardware_->timeout_sec() : 0);
  }

 private:
  void EnsureSoftdog() {
    if (!IsSoftdogLoaded(host_)) LoadSoftdog();
  }

  // This waits for programs, but no VM depends on the guard before it has a watchdog.
  void OpenBest() {
    host_.systemd_devices = DevicesOfSystemd(host_.root);
    EnsureSoftdog();
    const WatchdogChoice choice = ChooseWatchdogs(host_);
    if (choice.kind == "none") {
      throw std::runtime_error("it has no usable watchdog: " + choice.summary + "\nOn that host, " +
                               choice.remedy);
    }
    for (const Candidate& candidate : choice.hardware) {
      if (!hardware_) Open(candidate.path);
    }
    if (!choice.softdog.empty()) Open(choice.softdog);
    if (hardware_ && !softdog_ && !CanResetAlone(hardware_->identity(), host_)) Disarm();
  }

  // The devices are running, so whichever of them opens must be fed.
  void Reopen(const std::string& devices) {
    for (const std::string& path : Split(devices)) Open(path);
    if (!hardware_ || softdog_) return;
    const std::string softdog = ChooseWatchdogs(host_).softdog;
    if (!softdog.empty()) Open(softdog);
  }

  // softdog is opened last, and so gets the timeout of a device that can only wait longer.
  void Open(const std::string& path) {
    auto device = WatchdogDevice::Open(path, static_cast<int>(timeout_ms() / 1000));
    if (!device) return;
    auto& slot = device->identity() == kSoftdogIdentity ? softdog_ : hardware_;
    slot = std::move(device);
  }

  WatchdogHost host_;
  std::unique_ptr<WatchdogDevice> hardware_;
  std::unique_ptr<WatchdogDevice> softdog_;
  uint64_t fed_at_us_ = 0;
};

class StandIn : public Watchdog {
 public:
  explicit StandIn(uint64_t timeout_ms) : timeout_ms_(timeout_ms) {}

  void Arm(const std::string&) override {
    is_armed_ = true;
    Feed();
  }
  void Feed() override { reset_at_us_ = NowUs() + timeout_ms_ * 1000; }
  void Disarm() override { is_armed_ = false; }
  void Starve() override {
    if (NowUs() < reset_at_us_) return;
    Log("a real watchdog would reset the host now");
    reset_at_us_ = UINT64_MAX;
  }

  std::string device() const override { return is_armed_ ? kind() : ""; }
  std::string kind() const override { return "stand-in"; }
  uint64_t timeout_ms() const override { return timeout_ms_; }

 private:
  uint64_t timeout_ms_;
  uint64_t reset_at_us_ = UINT64_MAX;
  bool is_armed_ = false;
};

}  // namespace

std::unique_ptr<Watchdog> KernelWatchdog() { return std::make_unique<Kernel>(); }

std::string DescribeWatchdogs(const std::string& root, const std::set<std::string>& own_devices) {
  try {
    RefuseContainer(root);
    const WatchdogChoice choice = ChooseWatchdogs(
        {root, IsVirtualMachine(root), CanLoadSoftdog(), DevicesOfSystemd(root), own_devices});
    return choice.kind + '\n' + choice.summary + '\n' + choice.remedy;
  } catch (const std::exception& error) {
    return std::string("none\n") + error.what();
  }
}

std::unique_ptr<Watchdog> StandInWatchdog(uint64_t timeout_ms) {
  return std::make_unique<StandIn>(timeout_ms);
}

}  // namespace dwcp
