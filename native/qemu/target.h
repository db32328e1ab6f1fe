// Writes the migration stream that a destination QEMU reads. The pages arrive separately in a
// buffer (`staging`), from which this class generates the stream's RAM sections. All other bytes
// come from the source in an ordered "control stream". QEMU's return path is forwarded to the
// source. A QEMU that dies before it has all RAM can be replaced, because everything that it was
// given is still here.
//
// The source may instead send QEMU's stream unchanged, as the control stream or over a dedicated
// connection. The first byte on either decides.
#pragma once
#include <memory>

#include "memory/region.h"
#include "qemu/pages/page_placer.h"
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
  // The sequence number of the last chunk of pages, valid after the "ramEnded" event. Call Finish
  // only once all chunks up to that number have arrived.
  uint64_t last_sequence = 0;
};

class Target final : public Relay {
 public:
  // Listens at `listen_path` for the part of the source's migration stream that is not pages, and
  // connects to QEMU at `qemu_path`. Throws std::system_error.
  Target(Notify notify, std::shared_ptr<Region> staging, std::string listen_path,
         const std::string& qemu_path, PageDigester digester, uint64_t ram_pages);
  ~Target() override;

  // Queues `pages` to be written to QEMU from the buffer of received pages, and `zeros` to be
  // written as zero pages. Pages beyond the last RAM block are ignored.
  void Feed(const PageSet& pages, const PageSet& zeros);
  // Queues the last pages for QEMU, as Feed does, and then passes on the device state. Call it once
  // the source has finished sending RAM and every page has arrived.
  void Finish(const PageSet& pages, const PageSet& zeros);
  // Switches to a new QEMU that listens at this path, after the old one died (the "lost" event,
  // which may still be pending). Throws std::system_error.
  void Replace(const std::string& qemu_path);
  // Takes a copy of the socket `fd`, over which the source QEMU may send its stream. The pages in
  // it are written straight to `ram`. Call it at most once. Throws std::system_error.
  void TakeConnection(int fd, RamPlace ram);
  // Lets the pages of an unchanged stream that comes as the control stream be written straight to
  // `ram` too. Call it before the source sends anything. It does not apply to a replacement QEMU.
  void AllowPlacing(RamPlace ram);
  TargetCounters counters();
  const FedPages& fed() const { return fed_; }

 private:
  enum class Mode {
    kUndecided,
    kPassThrough,
    kDedicated,
    kControl,
    kAwaitFinish,
    kDevices,
    kFailed
  };

  void Prepare(std::vector<pollfd>* wanted) override;
  int WaitMs() const override;
  void Turn(const std::vector<pollfd>& ready) override;
  void ReadControl();
  bool MayReadConnection();
  void ReadConnection();
  void BeginPassThrough();
  void PassOn(size_t count);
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
  Peer connection_;
  std::optional<PagePlacer> placer_;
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
  int offered_fd_ = -1;  // from TakeConnection, until the relay thread adopts it
  RamPlace offered_ram_{};
  std::optional<RamPlace> allowed_ram_;
};

}  // namespace dwcp::qemu
