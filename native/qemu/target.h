// The destination's relay, which feeds a QEMU that waits for an incoming migration. It generates
// RAM sections from a staging region, and takes the bytes before and after them from the control
// stream. QEMU's return path is forwarded to the source. If QEMU dies before RAM is complete, it
// can be replaced: the other bytes are kept, and the pages are still in staging.
#pragma once
#include <memory>

#include "memory/region.h"
#include "qemu/pages/stream_tap.h"
#include "qemu/ram_sections.h"
#include "qemu/relay.h"

namespace dwcp::qemu {

struct TargetCounters {
  uint64_t pages = 0;  // total pages of all RAM blocks; 0 before the layout is known
  uint64_t fed_pages = 0;
  uint64_t fed_zero_pages = 0;
  uint64_t queued_pages = 0, queued_zero_pages = 0;
  // The time that data pages have spent waiting for QEMU to read them.
  uint64_t busy_us = 0;
  // Valid after the "ramEnded" event: call Finish only once all chunks up to this one have arrived.
  uint64_t last_sequence = 0;
};

class Target final : public Relay {
 public:
  // Listens at `listen_path` for the control stream and connects to QEMU at `qemu_path`. Throws
  // std::system_error.
  Target(Notify notify, std::shared_ptr<Region> staging, std::string listen_path,
         const std::string& qemu_path, PageDigester digester, uint64_t ram_pages);
  ~Target() override;

  // Queues `pages` to be sent to QEMU from staging, and `zeros` as zero pages. Pages beyond the
  // last RAM block are ignored.
  void Feed(const PageSet& pages, const PageSet& zeros);
  // Like Feed, for the last pages, and then sends the device state. Call it once RAM has ended and
  // every page has arrived.
  void Finish(const PageSet& pages, const PageSet& zeros);
  // Switches to a new QEMU that listens at this path, after the old one died (the "lost" event,
  // which may still be pending). Throws std::system_error.
  void Replace(const std::string& qemu_path);
  TargetCounters counters();
  const FedPages& fed() const { return fed_; }

 private:
  enum class Mode { kUndecided, kPassThrough, kControl, kAwaitFinish, kDevices, kFailed };

  void Prepare(std::vector<pollfd>* wanted) override;
  int WaitMs() const override;
  void Turn(const std::vector<pollfd>& ready) override;
  void ReadControl();
  bool ReadFrame();
  void TakeLayout(const uint8_t* bytes, size_t count);
  void EndRam(const uint8_t* bytes, size_t count);
  bool MayReadControl();
  void AwaitZeros();
  void Generate();
  bool HasMore();
  void WriteRam(const RamPart& part);
  bool MayBeReplaced() const;
  void QemuGone();
  void Forget();
  void TakeFresh();
  void Fail(const std::string& message);

  std::shared_ptr<Region> staging_;
  const std::string listen_path_;
  int listen_fd_ = -1;
  Peer control_;
  Peer qemu_;
  std::vector<uint8_t> piece_;
  FedPages fed_;

  // State that only the relay thread touches.
  Mode mode_ = Mode::kUndecided;
  std::vector<uint8_t> unread_;  // unparsed control stream: at most a piece and a frame
  RamSections ram_;
  StreamTap tap_;
  std::vector<uint8_t> later_;  // control bytes queued until the current section is written
  std::vector<uint8_t> kept_;   // all control bytes so far, to replay to a replacement QEMU
  bool is_kept_ = true;         // false once `kept_` has exceeded its limit
  bool control_ended_ = false;
  uint64_t busy_since_us_ = 0;

  std::mutex mutex_;  // guards the fields below
  DuePages due_;
  TargetCounters counters_;
  // The number of zero-page records written to QEMU's socket that it has not read yet. Nothing more
  // is written until it has: a socket buffer holds 20,000 of them, which can take QEMU 0.2 s.
  uint64_t unread_zeros_ = 0;
  bool is_last_ = false;  // the pages in `due_` are the last ones
  bool lost_ = false;     // QEMU has died, and has not been replaced yet
  int fresh_fd_ = -1;
};

}  // namespace dwcp::qemu
