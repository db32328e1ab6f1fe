#include "guard/guard.h"

#include <algorithm>
#include <fstream>
#include <stdexcept>

#include "guard/system.h"
#include "guard/writers.h"

namespace dwcp {
namespace {

constexpr uint64_t kFeedsPerTimeout = 20;

}  // namespace

Guard::Guard(std::string list_path, std::unique_ptr<Watchdog> watchdog)
    : list_path_(std::move(list_path)), watchdog_(std::move(watchdog)) {
  const std::string bytes = ReadText(list_path_);
  if (bytes.empty()) return;
  const std::optional<Message> saved = Parse(bytes);
  if (!saved) throw std::runtime_error(list_path_ + " is damaged");
  device_ = saved->text;
  for (const Vm& vm : saved->vms) entries_.emplace_back(vm, blocks_);
  blocks_.Inherit(Blocked());
}

void Guard::Enforce() {
  Flusher::Reap();
  Apply(StepAll());
  if (IsOverdue()) {
    starving_since_us_ = std::min(starving_since_us_, NowUs());
    return watchdog_->Starve();
  }
  starving_since_us_ = UINT64_MAX;
  if (device_.empty()) return;
  if (NowUs() >= next_feed_us_) {
    if (watchdog_->device().empty()) LogFailure([&] { Arm(); });
    if (!watchdog_->device().empty()) watchdog_->Feed();
    next_feed_us_ = NowUs() + watchdog_->timeout_ms() * 1000 / kFeedsPerTimeout;
  }
  const auto has_writers = [](const GuardedVm& each) { return !each.vm().writers.empty(); };
  if (std::none_of(entries_.begin(), entries_.end(), has_writers)) Disarm();
}

// Returns whether the saved list is now out of date.
bool Guard::StepAll() {
  const Timing timing{watchdog_->timeout_ms() * 1000, GraceMs() * 1000, starving_since_us_};
  bool has_changed = false;
  for (GuardedVm& entry : entries_) LogFailure([&] { has_changed |= entry.Step(timing); });
  return has_changed;
}

// The saved list names every block that exists, so that the next guard can end it.
void Guard::Apply(bool has_changed) {
  entries_.remove_if([](const GuardedVm& each) { return each.is_forgotten(); });
  const Endpoints blocked = Blocked();
  blocks_.KeepOnly(blocked);
  if (has_changed) TrySave();
  blocks_.Enforce(blocked);
}

Message Guard::Answer(const Message& request) {
  const std::string& agent = request.text;
  if (request.verb == "watch") {
    Watch(agent, request.vms);
    Message answer{"watchdog", watchdog_->kind() + ' ' + std::to_string(GraceMs()), {}};
    for (const GuardedVm& entry : entries_) {
      if (entry.vm().agent == agent && entry.is_ending()) answer.vms.push_back(entry.vm());
    }
    return answer;
  }
  if (request.verb != "list") throw std::runtime_error("the request is unknown");
  Message answer{"vms", "", {}};
  for (const GuardedVm& entry : entries_) {
    if (entry.vm().agent == agent && !entry.vm().is_lost) answer.vms.push_back(entry.vm());
  }
  return answer;
}

void Guard::Watch(const std::string& agent, const std::vector<Vm>& vms) {
  try {
    Update(agent, vms);
    // A VM that no watchdog backs will not be covered, so it must not be frozen either.
    if (!vms.empty() && watchdog_->device().empty()) Arm();
    Add(agent, vms);
  } catch (const std::exception&) {
    Apply(true);
    throw;
  }
  for (GuardedVm& entry : entries_) {
    if (entry.vm().agent == agent) entry.NoteFiles();
  }
  Enforce();
  Save();
}

void Guard::Update(const std::string& agent, const std::vector<Vm>& vms) {
  // A VM that is due is frozen before its agent is heard.
  bool has_changed = StepAll();
  for (GuardedVm& entry : entries_) {
    if (entry.vm().agent != agent || entry.vm().is_lost) continue;
    has_changed |= entry.vm().stage != Stage::kLeased;
    const auto is_same = [&](const Vm& vm) { return vm.id == entry.vm().id; };
    const auto listed = std::find_if(vms.begin(), vms.end(), is_same);
    if (listed == vms.end()) {
      entry.Drop();
    } else {
      entry.Update(*listed);
    }
  }
  Apply(has_changed);
}

void Guard::Add(const std::string& agent, const std::vector<Vm>& vms) {
  std::optional<Swtpms> swtpms;
  for (Vm vm : vms) {
    const auto is_same = [&](const GuardedVm& each) {
      return each.vm().id == vm.id && each.vm().agent == agent;
    };
    if (std::any_of(entries_.begin(), entries_.end(), is_same)) continue;
    if (entries_.size() == kVmsMax) throw std::runtime_error("it has too many VMs");
    if (!swtpms) swtpms = FindSwtpms();
    vm.agent = agent;
    vm.writers = FindWriters(vm.id, *swtpms);
    entries_.emplace_back(std::move(vm), blocks_);
  }
}

bool Guard::TryRetire() {
  const auto has_work_left = [](const GuardedVm& each) { return each.has_work_left(); };
  if (std::any_of(entries_.begin(), entries_.end(), has_work_left)) return false;
  if (Blocked().empty()) {
    Disarm();
  } else {
    // A shutdown would wait for ever to sync that storage.
    Log("writes are held back, so the watchdog resets this host unless a guard starts again");
  }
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
  const auto is_overdue = [](const GuardedVm& each) { return each.is_overdue(); };
  return std::any_of(entries_.begin(), entries_.end(), is_overdue);
}

Endpoints Guard::Blocked() const {
  Endpoints all;
  for (const GuardedVm& entry : entries_) all.merge(entry.blocked());
  return all;
}

// A guard that dies feeds the watchdog once more, because the kernel closes the device.
uint64_t Guard::GraceMs() const { return 2 * watchdog_->timeout_ms(); }

// The file exists only while the guard has work, which is how systemd knows to refuse a suspend.
void Guard::Save() const {
  if (is_idle()) return void(unlink(list_path_.c_str()));
  Message saved{"saved", device_, {}};
  for (const GuardedVm& entry : entries_) saved.vms.push_back(entry.vm());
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
