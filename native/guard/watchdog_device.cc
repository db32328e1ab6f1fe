#include "guard/watchdog_device.h"

#include <linux/watchdog.h>
#include <sys/ioctl.h>

#include <cstring>

#include "guard/system.h"
#include "guard/watchdog_choice.h"

namespace dwcp {

std::unique_ptr<WatchdogDevice> WatchdogDevice::Open(const std::string& path, int timeout_sec) {
  const int fd = open(path.c_str(), O_WRONLY | O_CLOEXEC);
  if (fd < 0) {
    Log("cannot open " + path + ": " + std::strerror(errno));
    return nullptr;
  }
  std::unique_ptr<WatchdogDevice> device(new WatchdogDevice(path, fd));
  if (const char* flaw = device->Configure(timeout_sec)) {
    Log(path + " is unusable, because " + flaw);
    device->Stop();
    return nullptr;
  }
  device->Feed();
  return device;
}

const char* WatchdogDevice::Configure(int timeout_sec) {
  const int fd = file_.fd();
  watchdog_info info{};
  ioctl(fd, WDIOC_GETSUPPORT, &info);
  const char* identity = reinterpret_cast<const char*>(info.identity);
  identity_.assign(identity, strnlen(identity, sizeof info.identity));
  if (info.options & WDIOF_ALARMONLY) return "it only raises an alarm";
  // ipmi_watchdog has the magic close, but announces no option at all.
  if (!(info.options & WDIOF_MAGICCLOSE) && identity_ != kIpmiIdentity) {
    return "it would stop if the guard died";
  }

  // A pretimeout panics the host early, and need not reset it. hpwdt has one of 9 s by default.
  int pretimeout_sec = 0;
  ioctl(fd, WDIOC_SETPRETIMEOUT, &pretimeout_sec);

  // A driver may round the timeout, or refuse it.
  const int countdowns = may_fire_at_half_time() ? 2 : 1;
  int countdown_sec = timeout_sec / countdowns;
  ioctl(fd, WDIOC_SETTIMEOUT, &countdown_sec);
  if (ioctl(fd, WDIOC_GETTIMEOUT, &countdown_sec) != 0 || countdown_sec <= 0) {
    return "its timeout is unknown";
  }
  timeout_sec_ = countdowns * countdown_sec;

  ioctl(fd, WDIOC_GETPRETIMEOUT, &pretimeout_sec);
  return pretimeout_sec == 0 ? nullptr : "its pretimeout cannot be turned off";
}

// An iTCO resets at its first timeout on some chipsets, and at its second on others and in QEMU.
bool WatchdogDevice::may_fire_at_half_time() const { return identity_ == kTcoIdentity; }

void WatchdogDevice::Feed() { ioctl(file_.fd(), WDIOC_KEEPALIVE, nullptr); }

bool WatchdogDevice::Stop() {
  int option = WDIOS_DISABLECARD;
  if (ioctl(file_.fd(), WDIOC_SETOPTIONS, &option) != 0) return false;
  // The magic close. Without it the kernel logs that the watchdog did not stop.
  [[maybe_unused]] const ssize_t ignored = write(file_.fd(), "V", 1);
  return true;
}

}  // namespace dwcp
