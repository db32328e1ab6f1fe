// The destination's relay, which writes the migration stream that QEMU reads and forwards QEMU's
// return path. The first byte decides which of two forms the source's stream has:
// - A control stream. The pages of its large RAM blocks travel separately, and the engine writes
//   them into QEMU's memory (`ram`). The device state is held back until they have all arrived.
// - QEMU's stream, unchanged, in place of the control stream.
#pragma once
#include <memory>
#include <optional>

#include "qemu/pages/block_finder.h"
#include "qemu/pages/process_ram.h"
#include "qemu/pages/stream_tap.h"
#include "qemu/relay.h"

namespace dwcp::qemu {

struct TargetOptions {
  std::string listen_path;  // for the source's stream
  std::string qemu_path;
  pid_t pid;  // QEMU's; 0 if the source was told not to send pages separately
  // For an unchanged stream: the size of the memory whose pages are digested on their way.
  uint64_t ram_pages;
  PageDigester digester;
  std::vector<std::string> memory_blocks = {};  // see StreamTap
};

// What the source's control stream has said so far.
struct TargetState {
  std::vector<RamBlock> blocks;
  std::shared_ptr<ProcessRam> ram;  // null before the event "pages"
  uint64_t last_sequence = 0;       // valid after the event "ramEnded"
};

class Target final : public Relay {
 public:
  // Throws std::system_error.
  Target(Notify notify, const TargetOptions& options);
  ~Target() override;

  // Ends all writes to QEMU's memory, and passes the device state on. Call it after "ramEnded",
  // once every page up to the last chunk has arrived.
  void Finish();
  // Switches to another QEMU, after the first died. Returns false if the source's stream has begun,
  // which cannot be repeated. Throws std::system_error.
  bool Replace(const std::string& qemu_path, pid_t pid);
  TargetState state();
  const FedPages& fed() const { return fed_; }

 private:
  enum class Mode {
    kUndecided,
    kPassThrough,
    kControl,
    kFinding,
    kAwaitFinish,
    kDevices,
    kLost,
    kFailed
  };

  void Prepare(std::vector<pollfd>* wanted) override;
  int WaitMs() const override;
  void Turn(const std::vector<pollfd>& ready) override;
  bool MayReadControl();
  void ReadControl();
  bool ReadFrame();
  void TakeLayout(const uint8_t* bytes, size_t count);
  void FindBlocks();
  void EndRam(const uint8_t* bytes, size_t count);
  void QemuGone();
  void TakeReplacement(bool begins);
  bool StopRamWrites();
  void Fail(const char* event, const std::string& message);

  const std::string listen_path_;
  int listen_fd_ = -1;
  Peer control_;
  Peer qemu_;
  std::vector<uint8_t> piece_;
  FedPages fed_;
  std::atomic<bool> is_finished_{false};

  // State that only the relay thread touches.
  Mode mode_ = Mode::kUndecided;
  pid_t pid_;
  std::vector<uint8_t> unread_;  // unparsed control stream: at most a piece and a frame
  StreamTap tap_;
  bool control_ended_ = false;
  std::optional<BlockFinder> finder_;  // null before the layout
  int finder_steps_ = 0;

  std::mutex mutex_;  // guards the fields below
  TargetState state_;
  bool has_begun_ = false;
  int replacement_fd_ = -1;  // from Replace, until the relay thread adopts it
  pid_t replacement_pid_ = 0;
};

}  // namespace dwcp::qemu
