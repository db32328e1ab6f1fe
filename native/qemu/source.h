// The source's relay. QEMU writes its migration stream to this relay's socket. The pages of large
// RAM blocks go into a PageQueue, numbered through those blocks. All other bytes go, in order, into
// the control stream. If the stream cannot be parsed up to its first page, it is passed through.
// Either way, a RamRescan adds the writes that QEMU missed. QEMU may also send its pages on multifd
// channels, which are merged into the stream first. Such a stream cannot be passed through.
//
// After a long pass over the RAM, the relay drains: it reads no more until the queue is
// acknowledged. That blocks QEMU's migration, but not its guest.
#pragma once
#include <memory>
#include <optional>

#include "memory/page_queue.h"
#include "qemu/device_state_end.h"
#include "qemu/multifd/channels.h"
#include "qemu/pages/deferred_pages.h"
#include "qemu/pages/ram_rescan.h"
#include "qemu/pass_tracker.h"
#include "qemu/relay.h"
#include "qemu/send_buffer.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

// The RAM blocks whose pages are taken out of the stream.
struct BlockChoice {
  uint64_t bytes_min;
  std::vector<std::string> first;  // these too, and their pages are numbered first
};

struct MultifdOptions {
  size_t channel_count = 0;
  pid_t pid = 0;  // QEMU's. It connects by itself then, so the socket is open to its user.
};

class Source final : public Relay, private TokenSink {
 public:
  // Listens at `listen_path` for QEMU's migration stream, and writes the control stream to the
  // socket at `control_path`. Without a `choice`, it takes no pages out. Throws std::system_error.
  Source(Notify notify, std::string listen_path, const std::string& control_path,
         std::optional<BlockChoice> choice, RescannedBlocks rescanned = {},
         MultifdOptions multifd = {});
  ~Source() override;

  // Null before the event "pages".
  std::shared_ptr<PageQueue> pages();
  // What QEMU has written to its multifd channels, and is not in `pages` yet.
  uint64_t channel_bytes() { return channels_ ? channels_->waiting_bytes() : 0; }
  // Reads no more until every page is acknowledged, and then emits "drained".
  void Drain();
  // From now on no drain stops the reading, because that would add to the downtime.
  void ReadToEnd();
  // Leaves the hot pages out of QEMU's current pass. `ram` reads the first of the chosen blocks.
  void DeferHotPages(std::shared_ptr<Region> ram);

 private:
  enum class Mode { kUndecided, kPages, kAwaitsChunks, kDevices, kPassThrough, kFailed };

  void Prepare(std::vector<pollfd>* wanted) override;
  int WaitMs() const override { return lets_qemu_write_ ? 1 : -1; }
  void Turn(const std::vector<pollfd>& ready) override;
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  std::vector<size_t> ChosenBlocks() const;
  void Decide();
  void PassThrough(const std::string& why);
  void RamToken(const Token& token);
  void PageToken(const Token& token);
  void Frame(uint8_t type, const uint8_t* body, size_t count);
  void FrameWritten();
  void Accept();
  void ReadQemu();
  void ReadChannels();
  void ContinueRescan();
  void SendParsed(PageQueue::Buffer* buffer);
  void LeaveOutHotPages();
  void SendDeferredPages();
  void EndRam();
  void SendUnframed();
  bool is_draining() const { return is_drain_requested_ || passes_.needs_drain(); }
  bool MayRead();
  bool awaits_channels() const { return channels_ && channels_->merger().awaits_last_pieces(); }
  void Fail(const std::string& message);

  const std::string listen_path_;
  const BlockChoice choice_;
  const pid_t connecting_pid_;
  int listen_fd_ = -1;
  Peer qemu_;
  Peer control_;
  std::atomic<bool> reads_to_end_{false};
  std::atomic<bool> is_drain_requested_{false};
  std::mutex queue_mutex_;  // for other threads, which read `queue_` and set `offered_ram_`
  std::shared_ptr<PageQueue> queue_;
  std::shared_ptr<Region> offered_ram_;

  // State that only the relay thread touches.
  RamRescan rescan_;
  const std::unique_ptr<MultifdChannels> channels_;  // null for a single stream
  StreamParser parser_;
  StreamWriter writer_;
  Mode mode_ = Mode::kUndecided;
  bool has_connected_ = false;
  bool qemu_ended_ = false;
  bool is_last_section_ = false;
  PassTracker passes_;
  std::optional<DeferredPages> deferred_;
  SendBuffer send_buffer_;
  // Skips QEMU's socket for one wait, so that the next read gets a full buffer of pages.
  bool lets_qemu_write_ = false;
  DeviceStateEnd device_state_end_;
  // Each block's first page in the queue. Empty for a block that stays in the control stream.
  std::vector<std::optional<uint32_t>> first_pages_;
  // The start of a section that has no record for the control stream yet, and may never get one.
  std::optional<Token> unwritten_section_;
  // What QEMU's socket is read into. Its first page is spare, for a page that two reads split.
  PageQueue::Buffer buffer_;
  std::vector<PageQueue::Page> read_pages_;
  std::optional<uint32_t> page_;  // the page whose bytes come next
  std::vector<uint8_t> split_page_;
};

}  // namespace dwcp::qemu
