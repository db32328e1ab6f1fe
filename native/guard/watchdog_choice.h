// Which of this host's watchdogs the guard may use, and what they cover. Nothing here opens one,
// because that would start it. "dwcp doctor" prints the same choice.
#pragma once
#include <set>
#include <string>
#include <vector>

namespace dwcp {

constexpr char kSoftdogIdentity[] = "Software Watchdog";
constexpr char kTcoIdentity[] = "iTCO_wdt";
constexpr char kIpmiIdentity[] = "IPMI";

struct WatchdogHost {
  // The directory that contains /proc, /run and /sys. Empty except in tests.
  std::string root;
  bool is_virtual = false;
  bool can_load_softdog = false;
  // Those that systemd opens whenever they are free, and would then feed for a dead guard.
  std::set<std::string> systemd_devices;
  // Those that a guard has started.
  std::set<std::string> own_devices;
};

struct Candidate {
  std::string path;
  std::string identity;
  // Why the guard cannot use it, and what to do about that. Both are empty if it can.
  std::string objection{};
  std::string remedy{};
};

struct WatchdogChoice {
  // "hardware", "software" or "none". Only "hardware" covers a hung kernel and a paused host.
  std::string kind;
  std::string summary;
  std::string remedy;
  // The usable devices besides softdog, the best first.
  std::vector<Candidate> hardware{};
  // Empty if softdog is not loaded, or not usable.
  std::string softdog{};
};

WatchdogChoice ChooseWatchdogs(const WatchdogHost& host);

// Every machine of type q35 has an iTCO, which some wire to nothing. Its driver cannot tell.
bool CanResetAlone(const std::string& identity, const WatchdogHost& host);

bool IsSoftdogLoaded(const WatchdogHost& host);
bool IsAnyWatchdogRunning(const WatchdogHost& host);

}  // namespace dwcp
