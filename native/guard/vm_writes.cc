#include "guard/vm_writes.h"

#include <algorithm>

#include "guard/system.h"

namespace dwcp {
namespace {

// A lock on a local file, such as a pid file, keeps no other host out.
bool IsLockedOnServerThatAnswers(const Output& output) {
  const std::string& type = output.file.type;
  const std::set<std::string> shared{"nfs", "nfs4", "ceph", "cifs", "smb3", "gfs2", "ocfs2"};
  const bool is_shared = shared.count(type) > 0 || StartsWith(type, "fuse.");
  return is_shared && output.file.is_locked && output.writes == Writes::kFlushed;
}

}  // namespace

VmWrites::VmWrites(Vm& vm, const Blocks& blocks) : vm_(vm) {
  for (Writer& writer : vm.writers) {
    for (Output& output : writer.outputs) proofs_.emplace_back(vm, writer, output, blocks);
  }
}

template <typename Test>
bool VmWrites::Any(Test test) const {
  return std::any_of(proofs_.begin(), proofs_.end(), test);
}

bool VmWrites::Step(bool may_hold) {
  bool has_changed = false;
  for (WriteProof& proof : proofs_) LogFailure([&] { has_changed |= proof.Step(may_hold); });
  if (!has_logged_flush_ && vm_.stage != Stage::kCondemned && are_flushed()) {
    const char* stage = vm_.stage == Stage::kFrozen ? " is frozen" : " is killed";
    Log(NameOf(vm_) + stage + ", and its writes are flushed");
    has_logged_flush_ = true;
  }
  return has_changed;
}

Endpoints VmWrites::blocked() const {
  Endpoints all;
  for (const WriteProof& proof : proofs_) all.merge(Endpoints(proof.output().blocked));
  return all;
}

bool VmWrites::are_proven() const {
  return !Any([](const WriteProof& each) { return !each.is_proven(); });
}

bool VmWrites::are_flushed() const {
  return !Any([](const WriteProof& each) { return each.output().writes != Writes::kFlushed; });
}

bool VmWrites::are_pending() const {
  return Any([](const WriteProof& each) { return each.output().writes == Writes::kUnproven; });
}

bool VmWrites::are_stuck() const {
  return Any([](const WriteProof& each) {
    return each.output().writes == Writes::kUnproven && each.output().blocked.empty();
  });
}

bool VmWrites::are_held_in_kernel() const {
  return Any([](const WriteProof& each) {
    return !each.output().peer && each.output().writes == Writes::kHeld;
  });
}

bool VmWrites::are_prepared_for_kill() const {
  return !Any([](const WriteProof& each) { return !each.is_prepared(); });
}

bool VmWrites::need_exit() const {
  return Any([](const WriteProof& each) { return each.needs_exit(); });
}

// A server may have given a connection a lock, as Ceph does, or may allow only one client.
bool VmWrites::keep_others_out() const {
  if (are_held_in_kernel()) {
    return Any([](const WriteProof& each) { return IsLockedOnServerThatAnswers(each.output()); });
  }
  return Any([&](const WriteProof& each) {
    return each.output().peer ? are_flushed() : each.output().file.is_locked;
  });
}

}  // namespace dwcp
