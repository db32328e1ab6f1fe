// The destination's end: a QEMU that waits for its migration gets it from here. Pages come out of a
// staging region, in sections of our own making. The control stream supplies the bytes before and
// behind the pages. The carried stream's local end gets only QEMU's replies. A QEMU that
// goes away before RAM has ended may be replaced: the bytes beside the pages are kept, and the
// pages are in staging.
#pragma once
#include <memory>

#include "memory/region.h"
#include "qemu/pages/stream_tap.h"
#include "qemu/ram_sections.h"
#include "qemu/relay.h"

namespace dwcp::qemu {

struct TargetCounters {
  uint64_t pages = 0;  // of the layout; 0 before it is known
  uint64_t fed_pages = 0;
  uint64_t fed_zero_pages = 0;
  uint64_t queued_pages = 0, queued_zero_pages = 0;
  // Time in which pages with bytes waited for QEMU to take them.
  uint64_t busy_us = 0;
  // After "ramEnded": Finish must wait until the pages have landed up to this chunk.
  uint64_t last_sequence = 0;
};

class Target final : public Relay {
 public:
  // Listens at `listen_path` for the carried stream and connects to QEMU at `qemu_path`. Throws
  // std::system_error.
  Target(Notify notify, std::shared_ptr<Region> staging, std::string listen_path,
         const std::string& qemu_path, PageDigester digester, uint64_t ram_pages);
  ~Target() override;

  // Gives QEMU these pages as they are in staging, `zeros` as zeros, when it takes them. Pages
  // beyond the layout are nobody's and are left out.
  void Feed(const PageSet& pages, const PageSet& zeros);
  // The same for the last of them, once RAM has ended and every page has landed: then the devices.
  void Finish(const PageSet& pages, const PageSet& zeros);
  // "lost" was told, or is about to be: another QEMU, which has got nothing yet, waits at this
  // path. Throws std::system_error.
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
  std::vector<uint8_t> unread_;  // of the control stream: at most a piece and a frame
  RamSections ram_;
  StreamTap tap_;
  std::vector<uint8_t> later_;  // bytes that wait behind pages
  std::vector<uint8_t> kept_;   // all that went beside the pages so far
  bool is_kept_ = true;         // false: that was too much
  bool control_ended_ = false;
  uint64_t busy_since_us_ = 0;

  std::mutex mutex_;  // guards the fields below
  DuePages due_;
  TargetCounters counters_;
  // Zeros that were written and not read yet. A socket's buffer holds 20,000 zeros, which may be
  // 0.2 s of QEMU's work, so nothing follows until they are read.
  uint64_t unread_zeros_ = 0;
  bool is_last_ = false;  // no RAM follows the due pages
  bool lost_ = false;     // nobody takes pages now
  int fresh_fd_ = -1;
};

}  // namespace dwcp::qemu
