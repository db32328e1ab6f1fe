#include "guard/guard.h"

#include <algorithm>
#include <fstream>
#include <stdexcept>

#include "guard/flush.h"
#include "guard/system.h"
#include "guard/writers.h"

namespace dwcp {
namespace {

constexpr uint64_t kFeedsPerTimeout = 20;

std::string NameOf(const Vm& vm) {
  return "VM \"" + vm.label.substr(0, vm.label.find('\n')) + "\" (pid " +
         std::to_string(vm.id.pid) + ")";
}

bool IsRunning(const Vm& vm) { return !vm.is_parked && !vm.writers.empty(); }

bool IsDue(const Vm& vm) { return IsRunning(vm) && NowUs() >= vm.deadline_us; }

// For a step whose failure must not keep the guard from the next one.
template <typename Step>
void LogFailure(Step step) {
  try {
    step();
  } catch (const std::exception& error) {
    Log(error.what());
  }
}

void AwaitStop(const std::vector<Writer>& writers) {
  for (const Writer& writer : writers) AwaitExit(writer.id);
  for (const Writer& writer : writers) Flush(writer);
}

}  // namespace

Guard::Guard(std::string list_path, std::unique_ptr<Watchdog> watchdog)
    : list_path_(std::move(list_path)), watchdog_(std::move(watchdog)) {
  const std::string bytes = ReadText(list_path_);
  if (bytes.empty()) return;
  const std::optional<Message> saved = Parse(bytes);
  if (!saved) throw std::runtime_error(list_path_ + " is damaged");
  device_ = saved->text;
  for (const Vm& vm : saved->vms) entries_.push_back({vm});
}

void Guard::Enforce() {
  bool has_changed = false;
  for (Entry& entry : entries_) has_changed |= EnforceOn(entry);
  DropUnlisted();
  if (has_changed) TrySave();
  if (IsOverdue()) return watchdog_->Starve();
  if (device_.empty()) return;
  if (NowUs() >= next_feed_us_) {
    if (watchdog_->device().empty()) LogFailure([&] { Arm(); });
    if (!watchdog_->device().empty()) watchdog_->Feed();
    next_feed_us_ = NowUs() + watchdog_->timeout_ms() * 1000 / kFeedsPerTimeout;
  }
  const auto has_writers = [](const Entry& each) { return !each.vm.writers.empty(); };
  if (std::none_of(entries_.begin(), entries_.end(), has_writers)) Disarm();
}

// Returns whether the saved list is now out of date.
bool Guard::EnforceOn(Entry& entry) {
  Vm& vm = entry.vm;
  if (entry.stopping.valid()) {
    if (entry.stopping.wait_for(std::chrono::seconds(0)) != std::future_status::ready) return false;
    entry.stopping.get();
    Log(NameOf(vm) + " has exited, and its writes are flushed");
    vm.writers.clear();
  } else if (IsDue(vm)) {
    Log("killing " + NameOf(vm) + ", because its lease has expired and it is not paused");
    for (Writer& writer : vm.writers) {
      LogFailure([&] { UpdateFiles(writer); });
      LogFailure([&] { DiscardUnsentOnClose(writer.id); });
    }
    for (const Writer& writer : vm.writers) Kill(writer.id);
    entry.stopping = std::async(std::launch::async, AwaitStop, vm.writers);
  } else if (vm.is_parked && !vm.writers.empty() && IsThawed(vm.id)) {
    // It has flushed and released its storage, so there is nothing to wait for.
    Log("killing " + NameOf(vm) + ", because it should be frozen and is not");
    for (const Writer& writer : vm.writers) Kill(writer.id);
    vm.writers.clear();
  } else {
    return false;
  }
  return true;
}

Message Guard::Answer(const Message& request) {
  const std::string& agent = request.text;
  if (request.verb == "watch") {
    Watch(agent, request.vms);
    // A guard that dies feeds the watchdog once more, because the kernel closes the device.
    const uint64_t grace_ms = 2 * watchdog_->timeout_ms();
    return {"watchdog", watchdog_->kind() + ' ' + std::to_string(grace_ms), {}};
  }
  if (request.verb != "list") throw std::runtime_error("the request is unknown");
  Message answer{"vms", "", {}};
  for (const Entry& entry : entries_) {
    if (entry.vm.agent == agent && entry.is_listed) answer.vms.push_back(entry.vm);
  }
  return answer;
}

void Guard::Watch(const std::string& agent, const std::vector<Vm>& vms) {
  Update(agent, vms);
  try {
    // A VM that no watchdog backs will not be covered, so it must not be killed either.
    if (!vms.empty() && watchdog_->device().empty()) Arm();
    Add(agent, vms);
  } catch (const std::exception&) {
    TrySave();
    throw;
  }
  for (Entry& entry : entries_) {
    if (entry.vm.agent != agent) continue;
    for (Writer& writer : entry.vm.writers) LogFailure([&] { UpdateFiles(writer); });
  }
  Enforce();
  Save();
}

void Guard::Update(const std::string& agent, const std::vector<Vm>& vms) {
  for (Entry& entry : entries_) {
    if (entry.vm.agent != agent) continue;
    // The request comes too late for a VM that is due.
    EnforceOn(entry);
    const auto is_same = [&](const Vm& vm) { return vm.id == entry.vm.id; };
    const auto listed = std::find_if(vms.begin(), vms.end(), is_same);
    entry.is_listed = listed != vms.end();
    if (!entry.is_listed || entry.stopping.valid()) continue;
    entry.vm.deadline_us = listed->deadline_us;
    entry.vm.is_parked = listed->is_parked;
  }
  DropUnlisted();
}

void Guard::Add(const std::string& agent, const std::vector<Vm>& vms) {
  std::optional<Swtpms> swtpms;
  for (Vm vm : vms) {
    const auto is_same = [&](const Entry& each) {
      return each.vm.id == vm.id && each.vm.agent == agent;
    };
    if (std::any_of(entries_.begin(), entries_.end(), is_same)) continue;
    if (entries_.size() == kVmsMax) throw std::runtime_error("it has too many VMs");
    if (!swtpms) swtpms = FindSwtpms();
    vm.agent = agent;
    vm.writers = FindWriters(vm.id, *swtpms);
    entries_.push_back({std::move(vm)});
  }
}

void Guard::DropUnlisted() {
  entries_.remove_if([](const Entry& each) { return !each.is_listed && !each.stopping.valid(); });
}

bool Guard::TryRetire() {
  const auto is_running = [](const Entry& each) { return IsRunning(each.vm); };
  if (std::any_of(entries_.begin(), entries_.end(), is_running)) return false;
  Disarm();
  return true;
}

void Guard::Arm() {
  if (IsOverdue()) throw std::runtime_error("it is still stopping a VM whose lease has expired");
  watchdog_->Arm(device_);
  device_ = watchdog_->device();
  Log("armed the watchdog: " + device_);
  TrySave();
}

void Guard::Disarm() {
  if (watchdog_->device().empty()) return;
  watchdog_->Disarm();
  device_ = watchdog_->device();
  if (!device_.empty()) return;
  Log("disarmed the watchdog");
  TrySave();
}

bool Guard::IsOverdue() const {
  const auto is_due = [](const Entry& each) { return IsDue(each.vm); };
  return std::any_of(entries_.begin(), entries_.end(), is_due);
}

// The file exists only while the guard has work, which is how systemd knows to refuse a suspend.
void Guard::Save() const {
  if (is_idle()) return void(unlink(list_path_.c_str()));
  Message saved{"saved", device_, {}};
  for (const Entry& entry : entries_) saved.vms.push_back(entry.vm);
  const std::string draft = list_path_ + ".new";
  std::ofstream file(draft);
  file << Format(saved) << std::flush;
  if (!file || rename(draft.c_str(), list_path_.c_str()) != 0) {
    throw std::system_error(errno, std::generic_category(), "writing " + list_path_);
  }
}

void Guard::TrySave() const {
  LogFailure([&] { Save(); });
}

}  // namespace dwcp
