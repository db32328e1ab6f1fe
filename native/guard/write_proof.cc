#include "guard/write_proof.h"

#include <stdexcept>

#include "guard/process.h"
#include "guard/storage_paths.h"
#include "guard/system.h"

namespace dwcp {
namespace {

constexpr uint64_t kPathCheckUs = 500'000;

std::string TextOf(const Endpoints& endpoints) {
  std::string text;
  for (const Endpoint& each : endpoints) {
    text += (text.empty() ? "" : ", ") + each.address + " port " + std::to_string(each.port);
  }
  return text;
}

// Only the agent can end a block, so it must not need that storage itself.
void RequireUnusedBy(const std::string& directory, const Endpoints& paths) {
  for (const Endpoint& each : KnownPathsTo(directory)) {
    if (paths.count(each) > 0) throw std::runtime_error(directory + " is on the same storage");
  }
}

}  // namespace

std::string NameOf(const Vm& vm) {
  return "VM \"" + vm.label.substr(0, vm.label.find('\n')) + "\" (pid " +
         std::to_string(vm.id.pid) + ")";
}

bool WriteProof::Step(bool may_hold) {
  if (output_.writes == Writes::kFlushed) {
    flusher_.reset();
    return false;
  }
  if (output_.writes == Writes::kHeld) return FollowPaths();
  return StepFlush() || ((may_hold || !output_.blocked.empty()) && StepHold());
}

bool WriteProof::is_proven() const {
  if (output_.writes != Writes::kHeld) return output_.writes == Writes::kFlushed;
  return !has_open_path_ && blocks_.Covers(output_.blocked);
}

bool WriteProof::is_prepared() const {
  return output_.writes != Writes::kUnproven || (flusher_ && flusher_->progress().is_prepared);
}

bool WriteProof::needs_exit() const { return flusher_ && flusher_->progress().needs_exit; }

bool WriteProof::StepFlush() {
  if (flusher_ && flusher_->HasFailed()) flusher_.reset();
  if (!flusher_) flusher_.emplace(writer_, output_);
  // A condemned VM may only be stopped by a signal, which somebody else could undo.
  flusher_->progress().is_stopped = vm_.stage != Stage::kCondemned;
  if (!flusher_->progress().is_flushed) return false;
  flusher_.reset();
  output_.writes = Writes::kFlushed;
  output_.blocked.clear();
  return true;
}

bool WriteProof::StepHold() {
  if (blocks_.Covers(output_.blocked)) {
    Log("holding back the writes of " + Name() + ", by blocking " + TextOf(output_.blocked));
    flusher_.reset();
    output_.writes = Writes::kHeld;
    return true;
  }
  const std::string refusal = "cannot hold back the writes of " + Name() + ", because ";
  if (!output_.blocked.empty()) {
    Log(refusal + "the kernel does not block " + TextOf(output_.blocked));
    output_.blocked.clear();
    return true;
  }
  if (has_tried_hold_ || !is_prepared()) return false;
  has_tried_hold_ = true;
  try {
    output_.file.device = flusher_->progress().device;
    output_.blocked = FindPaths();
  } catch (const std::exception& error) {
    Log(refusal + error.what());
  }
  return !output_.blocked.empty();
}

// Multipath may add a path during the outage. An NFS mount keeps its server.
bool WriteProof::FollowPaths() {
  if (output_.file.device == 0 || NowUs() < next_path_check_us_) return false;
  next_path_check_us_ = NowUs() + kPathCheckUs;
  const size_t count = output_.blocked.size();
  has_open_path_ = !LogFailure([&] { output_.blocked.merge(PathsToDevice(output_.file.device)); });
  return output_.blocked.size() != count;
}

Endpoints WriteProof::FindPaths() const {
  if (output_.peer) {
    if (ReadLink(ProcPath(writer_.id.pid, "ns/net")) != ReadLink("/proc/self/ns/net")) {
      throw std::runtime_error("it is in another network namespace");
    }
    return {*output_.peer};
  }
  const File& file = output_.file;
  const Endpoints paths =
      file.device != 0 ? PathsToDevice(file.device) : PathsToFileSystem(file.file_system);
  RequireUnusedBy("/", paths);
  RequireUnusedBy(vm_.agent, paths);
  return paths;
}

std::string WriteProof::Name() const {
  return NameOf(vm_) + " to " + (output_.peer ? "its server" : output_.file.path);
}

}  // namespace dwcp
