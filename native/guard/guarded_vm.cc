#include "guard/guarded_vm.h"

#include <algorithm>
#include <csignal>

#include "guard/connections.h"
#include "guard/files.h"
#include "guard/freezer.h"
#include "guard/process.h"
#include "guard/system.h"

namespace dwcp {
namespace {

// Of the watchdog's timeout, counted from its last feeding. A block also stalls the host's other
// users of that storage, and a kill loses the VM, so both come late.
constexpr uint64_t kHoldAtPercent = 60;
constexpr uint64_t kKillAtPercent = 80;
// Of the grace period, counted from the deadline.
constexpr uint64_t kSecondDeadlinePercent = 75;

bool HasPassed(uint64_t from_us, uint64_t span_us, uint64_t percent) {
  return NowUs() >= from_us + span_us * percent / 100;
}

}  // namespace

GuardedVm::GuardedVm(Vm vm, const Blocks& blocks) : vm_(std::move(vm)), blocks_(blocks) {
  if (vm_.stage != Stage::kLeased && !vm_.writers.empty()) writes_.emplace(vm_, blocks_);
}

bool GuardedVm::Step(const Timing& timing) {
  if (vm_.writers.empty()) return false;
  // A stage may be over at once, and then the next one begins in the same step.
  bool has_changed = vm_.stage == Stage::kLeased && StepLeased();
  if (writes_) has_changed |= writes_->Step(MayHold(timing));
  if (vm_.stage == Stage::kFrozen) has_changed |= StepFrozen(timing);
  if (vm_.stage == Stage::kCondemned) has_changed |= StepCondemned();
  if (vm_.stage == Stage::kKilled) has_changed |= StepKilled();
  return has_changed;
}

// VMs with different deadlines share one timeout. A killed VM may have had a later deadline since.
uint64_t GuardedVm::StarvingSinceUs(const Timing& timing) const {
  return std::min(std::max(vm_.stopped_at_us, vm_.deadline_us), timing.starving_since_us);
}

// A condemned VM could still open another file. For a lost one, a block would only force a reset.
bool GuardedVm::MayHold(const Timing& timing) const {
  if (vm_.stage == Stage::kCondemned || vm_.is_lost || has_lease()) return false;
  return HasPassed(StarvingSinceUs(timing), timing.timeout_us, kHoldAtPercent);
}

bool GuardedVm::StepLeased() {
  if (is_due()) {
    Log("freezing " + NameOf(vm_) + ", because its lease has expired and it is not paused");
    Stop();
    return true;
  }
  if (!vm_.is_parked || !IsThawed(vm_.id)) return false;
  // It has flushed and released its storage, so there is nothing to wait for.
  Log("killing " + NameOf(vm_) + ", because it should be frozen and is not");
  for (const Writer& writer : vm_.writers) Signal(writer.id, SIGKILL);
  vm_.writers.clear();
  return true;
}

void GuardedVm::Stop() {
  vm_.stage = Stage::kFrozen;
  vm_.stopped_at_us = NowUs();
  if (!LogFailure([&] { Freeze(vm_.writers); })) Condemn("it cannot be frozen");
  for (Writer& writer : vm_.writers) {
    LogFailure([&] { UpdateFiles(writer); });
    LogFailure([&] {
      for (const Output& each : FindConnections(writer.id)) writer.outputs.push_back(each);
      SetDiscardOnClose(writer, true);
    });
  }
  writes_.emplace(vm_, blocks_);
}

bool GuardedVm::StepFrozen(const Timing& timing) {
  if (!std::all_of(vm_.writers.begin(), vm_.writers.end(), IsStillFrozen)) {
    Condemn("somebody else has thawed it");
    ForgetFlushes();
  } else if (writes_->are_flushed() && vm_.is_parked) {
    Resume();
  } else if (writes_->need_exit()) {
    Condemn("only its exit can prove that its direct writes have ended");
  } else if (writes_->are_stuck() &&
             HasPassed(StarvingSinceUs(timing), timing.timeout_us, kKillAtPercent)) {
    Condemn("its writes can be neither flushed nor held back");
  } else if (writes_->are_proven() && writes_->keep_others_out() &&
             HasPassed(vm_.deadline_us, timing.grace_us, kSecondDeadlinePercent)) {
    Condemn("its lease has not been renewed, and another host may need its storage");
  } else {
    return false;
  }
  return true;
}

void GuardedVm::ForgetFlushes() {
  for (Writer& writer : vm_.writers) {
    for (Output& output : writer.outputs) {
      if (output.writes == Writes::kFlushed) output.writes = Writes::kUnproven;
    }
  }
  writes_.emplace(vm_, blocks_);
}

void GuardedVm::Condemn(const std::string& reason) {
  Log("killing " + NameOf(vm_) + ", because " + reason);
  vm_.stage = Stage::kCondemned;
  for (const Writer& writer : vm_.writers) LogFailure([&] { Signal(writer.id, SIGSTOP); });
}

bool GuardedVm::StepCondemned() {
  if (!writes_->are_prepared_for_kill()) return false;
  for (Writer& writer : vm_.writers) {
    for (Output& output : writer.outputs) {
      if (!output.peer || !LogFailure([&] { Disconnect(writer.id, output); })) continue;
      // A process that somebody else has killed may still have the socket, out of reach.
      if (output.writes == Writes::kUnproven && IsDelivered(writer.id, output)) {
        output.writes = Writes::kFlushed;
      }
    }
  }
  for (const Writer& writer : vm_.writers) Signal(writer.id, SIGKILL);
  vm_.stage = Stage::kKilled;
  return true;
}

// The watchdog is fed meanwhile, so a VM may take as long as it needs to free its memory.
bool GuardedVm::StepKilled() {
  const auto has_exited = [](const Writer& each) { return HasExited(each.id); };
  if (writes_->are_pending() || writes_->are_held_in_kernel()) return false;
  if (!std::all_of(vm_.writers.begin(), vm_.writers.end(), has_exited)) return false;
  Log(NameOf(vm_) + " has exited, and its writes have ended");
  writes_.reset();
  for (Writer& writer : vm_.writers) LogFailure([&] { Thaw(writer); });
  vm_.writers.clear();
  return true;
}

void GuardedVm::Update(const Vm& listed) {
  const bool is_renewed = listed.deadline_us > std::max(vm_.deadline_us, NowUs());
  vm_.is_parked = listed.is_parked;
  // A VM that has left the lease may be covered again, and then has an earlier deadline.
  if (!writes_ || has_lease()) {
    vm_.deadline_us = listed.deadline_us;
    return;
  }
  if (!is_renewed) return;
  vm_.deadline_us = listed.deadline_us;
  if (vm_.stage == Stage::kFrozen && IsExiting(vm_.id)) Condemn("its main process has ended");
  if (vm_.stage == Stage::kFrozen) {
    Log("thawing " + NameOf(vm_) + ", because its lease has been renewed");
    Resume();
  } else {
    Log("flushing the last writes of " + NameOf(vm_) + ", because its lease has been renewed");
    EndBlocks();
  }
}

void GuardedVm::EndBlocks() {
  for (Writer& writer : vm_.writers) {
    for (Output& output : writer.outputs) {
      if (output.writes == Writes::kHeld) output.writes = Writes::kUnproven;
      output.blocked.clear();
    }
  }
  writes_.emplace(vm_, blocks_);
}

void GuardedVm::Resume() {
  for (Writer& writer : vm_.writers) {
    LogFailure([&] { SetDiscardOnClose(writer, false); });
    Thaw(writer);
  }
  writes_.reset();
  for (Writer& writer : vm_.writers) {
    std::vector<Output> files;
    for (const Output& each : writer.outputs) {
      if (!each.peer) files.push_back({each.fd, {}, each.file, Writes::kUnproven, {}});
    }
    writer.outputs = std::move(files);
  }
  vm_.stage = Stage::kLeased;
}

void GuardedVm::Drop() {
  vm_.is_lost = true;
  if (vm_.stage == Stage::kLeased) return vm_.writers.clear();
  if (vm_.stage == Stage::kFrozen) Condemn("its host has lost it");
  if (writes_ && writes_->are_held_in_kernel())
    Log("resetting this host, to discard the writes of " + NameOf(vm_));
}

void GuardedVm::NoteFiles() {
  if (vm_.stage != Stage::kLeased) return;
  for (Writer& writer : vm_.writers) LogFailure([&] { UpdateFiles(writer); });
}

bool GuardedVm::is_overdue() const {
  if (!writes_) return is_due();
  if (has_lease()) return false;
  // Nothing but a reset discards what the kernel has queued for a file.
  if (vm_.stage == Stage::kCondemned || (vm_.is_lost && writes_->are_held_in_kernel())) return true;
  return !writes_->are_proven();
}

bool GuardedVm::has_work_left() const {
  if (!writes_) return !vm_.is_parked && !vm_.writers.empty();
  if (has_lease()) return !writes_->are_flushed();
  return is_overdue() || (vm_.stage == Stage::kFrozen && writes_->keep_others_out());
}

bool GuardedVm::has_lease() const { return !vm_.is_lost && NowUs() < vm_.deadline_us; }

bool GuardedVm::is_due() const {
  return !vm_.is_parked && !vm_.writers.empty() && NowUs() >= vm_.deadline_us;
}

}  // namespace dwcp
