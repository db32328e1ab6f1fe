#include "guard/watchdog.h"

#include <linux/watchdog.h>
#include <sys/ioctl.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <optional>
#include <stdexcept>

#include "guard/system.h"

namespace dwcp {
namespace {

constexpr int kWantedTimeoutSec = 10;
constexpr char kSysfs[] = "/sys/class/watchdog/";
constexpr char kSoftdogIdentity[] = "Software Watchdog";

// A container shares its kernel, so its watchdog would reset a machine that is not its own.
void RefuseContainer() {
  // The kernel's first namespaces have fixed numbers.
  bool is_contained = ReadLink("/proc/self/ns/pid") != "pid:[4026531836]" ||
                      ReadLink("/proc/self/ns/user") != "user:[4026531837]";
  for (const char* mark : {"/run/systemd/container", "/run/.containerenv", "/.dockerenv"}) {
    is_contained |= access(mark, F_OK) == 0;
  }
  if (!is_contained) return;
  throw std::runtime_error(
      "it runs in a container, where a watchdog would reset the whole machine\n"
      "Run the agent and the guard on the host itself.");
}

// The devices that nobody else has started, and that can be stopped again. Reading sysfs arms none.
std::vector<std::string> FreeDevices(bool is_software) {
  std::vector<std::string> devices;
  for (const std::string& name : ListDirectory(kSysfs)) {
    const auto has = [&](const char* attribute, const std::string& value) {
      return ReadText(kSysfs + name + '/' + attribute) == value + '\n';
    };
    if (has("state", "active") || has("nowayout", "1")) continue;
    if (has("identity", kSoftdogIdentity) == is_software) devices.push_back("/dev/" + name);
  }
  std::sort(devices.begin(), devices.end());
  return devices;
}

class Kernel : public Watchdog {
 public:
  void Arm(const std::string& device) override {
    RefuseContainer();
    if (device.empty() ? OpenAny(false) || OpenSoftdog() : Open(device)) return;
    throw std::runtime_error(
        "it can open neither a hardware watchdog nor softdog\n"
        "See \"dwcp doctor\" and \"journalctl -u dwcp-guard\".");
  }

  void Feed() override { ioctl(file_->fd(), WDIOC_KEEPALIVE, nullptr); }

  void Disarm() override {
    int option = WDIOS_DISABLECARD;
    if (ioctl(file_->fd(), WDIOC_SETOPTIONS, &option) != 0) return;
    // The magic close. Without it the kernel logs that the watchdog did not stop.
    [[maybe_unused]] const ssize_t ignored = write(file_->fd(), "V", 1);
    file_.reset();
  }

  std::string device() const override { return file_ ? device_ : ""; }

  std::string kind() const override {
    if (!file_) RefuseContainer();
    return (file_ ? is_software_ : FreeDevices(false).empty()) ? "software" : "hardware";
  }

  uint64_t timeout_ms() const override { return 1000 * (file_ ? timeout_sec_ : kWantedTimeoutSec); }

 private:
  bool OpenSoftdog() {
    if (OpenAny(true)) return true;
    // This waits for the disk, but no VM depends on the guard before it has a watchdog.
    const int status = std::system("timeout 4 modprobe softdog nowayout=0 soft_noboot=0");
    return status == 0 && OpenAny(true);
  }

  bool OpenAny(bool is_software) {
    for (const std::string& device : FreeDevices(is_software)) {
      if (Open(device)) return true;
    }
    return false;
  }

  bool Open(const std::string& device) {
    const int fd = open(device.c_str(), O_WRONLY | O_CLOEXEC);
    if (fd < 0) return Log("cannot open " + device + ": " + std::strerror(errno)), false;
    file_.emplace(fd, "open");
    watchdog_info info{};
    ioctl(fd, WDIOC_GETSUPPORT, &info);
    // A driver may round the timeout, or refuse it.
    timeout_sec_ = kWantedTimeoutSec;
    ioctl(fd, WDIOC_SETTIMEOUT, &timeout_sec_);
    const bool has_timeout = ioctl(fd, WDIOC_GETTIMEOUT, &timeout_sec_) == 0 && timeout_sec_ > 0;
    if (!has_timeout || !(info.options & WDIOF_MAGICCLOSE)) {
      Log(device + " is unusable: it has no known timeout, or would stop if the guard died");
      Disarm();
      file_.reset();
      return false;
    }
    device_ = device;
    is_software_ = std::strcmp(reinterpret_cast<char*>(info.identity), kSoftdogIdentity) == 0;
    Feed();
    return true;
  }

  std::optional<Descriptor> file_;
  std::string device_;
  bool is_software_ = false;
  int timeout_sec_ = 0;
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

std::unique_ptr<Watchdog> StandInWatchdog(uint64_t timeout_ms) {
  return std::make_unique<StandIn>(timeout_ms);
}

}  // namespace dwcp
