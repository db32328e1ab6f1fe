#include "guard/watchdog_host.h"

#include <filesystem>
#include <optional>
#include <stdexcept>

namespace dwcp {
namespace {

// Empty if the command fails. Only SIGKILL is sure to end it, because the guard blocks SIGTERM.
std::optional<std::string> OutputOf(const std::string& command, int timeout_sec) {
  const std::string line =
      "PATH=$PATH:/usr/sbin:/sbin timeout -s KILL " + std::to_string(timeout_sec) + ' ' + command;
  FILE* pipe = popen(line.c_str(), "re");
  if (pipe == nullptr) return std::nullopt;
  std::string output;
  for (char piece[256]; std::fgets(piece, sizeof piece, pipe) != nullptr;) output += piece;
  if (pclose(pipe) != 0) return std::nullopt;
  return output;
}

// Of the output of "systemctl show".
std::string PropertyOf(const std::string& output, const std::string& name) {
  const size_t name_at = output.find(name + '=');
  if (name_at == std::string::npos) return "";
  const size_t value_at = name_at + name.size() + 1;
  return output.substr(value_at, output.find('\n', value_at) - value_at);
}

}  // namespace

bool IsContainer(const std::string& root) {
  // The kernel's first namespaces have fixed numbers.
  bool is_contained = ReadLink(root + "/proc/self/ns/pid") != "pid:[4026531836]" ||
                      ReadLink(root + "/proc/self/ns/user") != "user:[4026531837]";
  for (const char* mark : {"/run/systemd/container", "/run/.containerenv", "/.dockerenv"}) {
    is_contained |= IsPresent(root + mark);
  }
  return is_contained;
}

void RefuseContainer(const std::string& root) {
  if (!IsContainer(root)) return;
  throw std::runtime_error(
      "it runs in a container, where a watchdog would reset the whole machine\n"
      "Run the agent and the guard on the host itself.");
}

bool IsVirtualMachine(const std::string& root) {
  if (ReadText(root + "/proc/cpuinfo").find(" hypervisor") != std::string::npos) return true;
  // A hypervisor can hide that flag, and only x86 has it.
  const std::string model = ReadLine(root + "/sys/class/dmi/id/sys_vendor") + ' ' +
                            ReadLine(root + "/sys/class/dmi/id/product_name");
  for (const char* name : {"QEMU", "KVM", "VMware", "VirtualBox", "Xen", "Virtual Machine"}) {
    if (model.find(name) != std::string::npos) return true;
  }
  return false;
}

std::set<std::string> DevicesOfSystemd(const std::string& root) {
  if (!IsPresent(root + "/run/systemd/system")) return {};
  const auto output = OutputOf("systemctl show -p RuntimeWatchdogUSec -p WatchdogDevice", 10);
  if (!output) {
    throw std::runtime_error(
        "systemd does not say whether it uses a watchdog\n"
        "See why this fails: systemctl show -p RuntimeWatchdogUSec");
  }
  if (PropertyOf(*output, "RuntimeWatchdogUSec") == "0") return {};
  std::error_code ignored;
  const std::string device =
      std::filesystem::weakly_canonical(PropertyOf(*output, "WatchdogDevice"), ignored);
  const std::set<std::string> first{"/dev/watchdog", "/dev/watchdog0"};
  return device.empty() || first.count(device) ? first : std::set<std::string>{device};
}

bool CanLoadSoftdog() { return OutputOf("modprobe -q -n softdog", 4).has_value(); }

void LoadSoftdog() { OutputOf("modprobe softdog nowayout=0 soft_noboot=0", 4); }

}  // namespace dwcp
