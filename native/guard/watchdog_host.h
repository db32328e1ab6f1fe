// The facts about a host that decide which watchdogs it can use. `root` is the directory that
// contains /proc, /run and /sys, and is empty except in tests.
#pragma once
#include <set>
#include <string>

#include "guard/system.h"

namespace dwcp {

inline bool IsPresent(const std::string& path) { return access(path.c_str(), F_OK) == 0; }

inline std::string ReadLine(const std::string& path) {
  const std::string text = ReadText(path);
  return text.substr(0, text.find('\n'));
}

// A container shares its kernel, so its watchdog would reset a machine that is not its own.
bool IsContainer(const std::string& root);
// Throws with the reason and a hint.
void RefuseContainer(const std::string& root);

bool IsVirtualMachine(const std::string& root);

// The functions below start a program, and so may wait for the disk for some seconds.

// The names of the device that RuntimeWatchdogSec applies to. Throws if systemd does not say.
std::set<std::string> DevicesOfSystemd(const std::string& root);
bool CanLoadSoftdog();
void LoadSoftdog();

}  // namespace dwcp
