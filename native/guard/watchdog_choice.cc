#include "guard/watchdog_choice.h"

#include <linux/watchdog.h>

#include <algorithm>
#include <cstdlib>

#include "guard/watchdog_host.h"

namespace dwcp {
namespace {

constexpr char kSysfs[] = "/sys/class/watchdog/";
constexpr char kIpmiParameters[] = "/sys/module/ipmi_watchdog/parameters/";
constexpr char kFirstDevice[] = "/dev/watchdog0";
constexpr char kMiscDevice[] = "/dev/watchdog";
constexpr char kLoadDriver[] = "load the board's driver, such as iTCO_wdt or ipmi_watchdog";

struct Device {
  std::string path;
  std::string identity;
  bool is_running = false;
  bool is_unstoppable = false;
  bool is_alarm_only = false;
};

Device ReadDevice(const WatchdogHost& host, const std::string& name) {
  const auto read = [&](const char* attribute) {
    return ReadLine(host.root + kSysfs + name + '/' + attribute);
  };
  Device device{"/dev/" + name, read("identity")};
  device.is_running = read("state") == "active";
  device.is_unstoppable = read("nowayout") == "1";
  // Older kernels show no options.
  device.is_alarm_only = device.identity == "iamt_wdt" ||
                         (std::strtoul(read("options").c_str(), nullptr, 16) & WDIOF_ALARMONLY);
  return device;
}

Device ReadIpmi(const WatchdogHost& host) {
  Device device{kMiscDevice, kIpmiIdentity};
  device.is_unstoppable = ReadLine(host.root + kIpmiParameters + "nowayout") == "Y";
  device.is_alarm_only = ReadLine(host.root + kIpmiParameters + "action") == "none";
  return device;
}

std::vector<Device> ReadDevices(const WatchdogHost& host) {
  std::vector<std::string> names = ListDirectory(host.root + kSysfs);
  std::sort(names.begin(), names.end());
  std::vector<Device> devices;
  for (const std::string& name : names) devices.push_back(ReadDevice(host, name));
  // ipmi_watchdog is not in that class. It has only the old device, which is otherwise watchdog0's.
  if (IsPresent(host.root + kIpmiParameters) && IsPresent(host.root + "/sys/class/misc/watchdog") &&
      !IsPresent(host.root + kSysfs + "watchdog0")) {
    devices.push_back(ReadIpmi(host));
  }
  return devices;
}

Candidate Judge(const Device& device, const WatchdogHost& host) {
  const auto unusable = [&](const char* why, const char* remedy) {
    const std::string name = device.path + " (" + device.identity + ") ";
    return Candidate{device.path, device.identity, name + why, remedy};
  };
  if (device.is_alarm_only) return unusable("only raises an alarm", kLoadDriver);
  if (host.systemd_devices.count(device.path)) {
    return unusable("is claimed by systemd",
                    "unset RuntimeWatchdogSec in systemd's system.conf, and run: systemctl "
                    "daemon-reexec");
  }
  if (device.is_running && !host.own_devices.count(device.path)) {
    return unusable("is in use", "stop the daemon that feeds it");
  }
  if (device.is_unstoppable) {
    return unusable("cannot be stopped", "load its driver with nowayout=0");
  }
  return {device.path, device.identity};
}

Candidate JudgeSoftdog(const std::vector<Device>& devices, const WatchdogHost& host) {
  bool would_be_first = true;
  for (const Device& device : devices) {
    if (device.identity == kSoftdogIdentity) return Judge(device, host);
    would_be_first &= device.path != kFirstDevice && device.path != kMiscDevice;
  }
  if (!host.can_load_softdog) {
    return {"", kSoftdogIdentity, "softdog cannot be loaded", "install the kernel module softdog"};
  }
  Candidate once_loaded = Judge({would_be_first ? kFirstDevice : "", kSoftdogIdentity}, host);
  once_loaded.path.clear();
  return once_loaded;
}

// `hardware` is the best of the other devices, even if it is unusable.
WatchdogChoice Describe(const Candidate& hardware, const Candidate& softdog,
                        const WatchdogHost& host) {
  const bool has_hardware = hardware.objection.empty();
  const bool has_softdog = softdog.objection.empty();
  if (!has_softdog && !(has_hardware && CanResetAlone(hardware.identity, host))) {
    const std::string why = has_hardware ? "a VM's iTCO may never fire" : hardware.objection;
    return {"none", why + ", and " + softdog.objection, softdog.remedy};
  }
  std::string used = has_hardware ? hardware.path + " (" + hardware.identity + ")" : "";
  if (has_softdog) used += has_hardware ? " and softdog" : "softdog";
  if (host.is_virtual) {
    return {"software", used + "; this host is itself a VM, so no watchdog covers a pause of it",
            "never pause, save or snapshot this host while it has protected VMs"};
  }
  if (has_hardware) return {"hardware", used, ""};
  return {"software",
          hardware.objection +
              ", so protected VMs rely on softdog, which covers neither a hung kernel nor a paused "
              "host",
          hardware.remedy};
}

}  // namespace

WatchdogChoice ChooseWatchdogs(const WatchdogHost& host) {
  const std::vector<Device> devices = ReadDevices(host);
  std::vector<Candidate> usable;
  Candidate best{"", "", "there is no hardware watchdog", kLoadDriver};
  for (const Device& device : devices) {
    if (device.identity == kSoftdogIdentity) continue;
    const Candidate candidate = Judge(device, host);
    if (candidate.objection.empty()) usable.push_back(candidate);
    if (best.path.empty()) best = candidate;
  }
  // The iTCO is the least sure to fire, and when.
  std::stable_partition(usable.begin(), usable.end(),
                        [](const Candidate& each) { return each.identity != kTcoIdentity; });
  const Candidate softdog = JudgeSoftdog(devices, host);
  WatchdogChoice choice = Describe(usable.empty() ? best : usable.front(), softdog, host);
  choice.hardware = usable;
  if (softdog.objection.empty()) choice.softdog = softdog.path;
  return choice;
}

bool CanResetAlone(const std::string& identity, const WatchdogHost& host) {
  return !host.is_virtual || identity != kTcoIdentity;
}

bool IsSoftdogLoaded(const WatchdogHost& host) {
  const std::vector<Device> devices = ReadDevices(host);
  return std::any_of(devices.begin(), devices.end(),
                     [](const Device& each) { return each.identity == kSoftdogIdentity; });
}

bool IsAnyWatchdogRunning(const WatchdogHost& host) {
  const std::vector<Device> devices = ReadDevices(host);
  return std::any_of(devices.begin(), devices.end(),
                     [](const Device& each) { return each.is_running; });
}

}  // namespace dwcp
