// The source's relay. QEMU writes its migration stream to this relay's socket. Pages are copied
// into the shadow (a copy of all RAM blocks, concatenated) and marked dirty. All other bytes go, in
// order, into the control stream. If the stream cannot be parsed up to its first page, it is passed
// through unchanged.
#pragma once
#include <memory>

#include "memory/page_set.h"
#include "memory/region.h"
#include "qemu/relay.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

struct SourceCounters {
  uint64_t pages = 0;             // data page records
  uint64_t zero_pages = 0;        // zero page records, whether they are sent or not
  uint64_t still_zero_pages = 0;  // of those, pages that were always zero and are not sent
  uint64_t dirty_pages = 0;
  uint64_t shadow_pages = 0;  // pages of the shadow that were ever written
};

class Source final : public Relay, private TokenSink {
 public:
  // Listens at `listen_path` for QEMU's migration stream. Everything in that stream except page
  // contents is forwarded to the socket at `control_path`. Throws std::system_error.
  Source(Notify notify, std::shared_ptr<Region> shadow, std::string listen_path,
         const std::string& control_path, uint64_t backlog_bytes);
  ~Source() override;

  // Moves the set of dirty pages into `pages`, which must be sized for page_count() pages. Returns
  // the number of dirty pages.
  uint64_t TakeDirty(PageSet* pages);
  // Pauses or resumes reading from QEMU. QEMU's writes block during a pause.
  void SetReading(bool reading);
  uint64_t page_count() const { return shadow_->page_count(); }
  void EndRound();
  // Sends the VM's device state. Call it after TakeDirty has returned the last dirty page. The
  // destination's relay withholds the device state from its QEMU until all chunks of pages up to
  // `last_sequence` have arrived; 0 means that they already have.
  void Release(uint64_t last_sequence);
  SourceCounters counters();

 private:
  enum class Mode { kUndecided, kPages, kPassThrough, kFailed };

  void Prepare(std::vector<pollfd>* wanted) override;
  void Turn(const std::vector<pollfd>& ready) override;
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  void Decide();
  void PassThrough(const std::string& why);
  void PageToken(const Token& token);
  void TakePage(uint64_t page, bool zero);
  void Frame(uint8_t type, size_t count);
  void Accept();
  void ReadQemu();
  void SeekEnd();
  void EndRam();
  bool MayRead();
  void Fail(const std::string& message);

  std::shared_ptr<Region> shadow_;
  const std::string listen_path_;
  const uint64_t backlog_pages_max_;
  int listen_fd_ = -1;
  Peer qemu_;
  Peer control_;
  std::vector<uint8_t> piece_;

  // State that only the relay thread touches.
  StreamParser parser_;
  StreamWriter writer_;
  Mode mode_ = Mode::kUndecided;
  bool ram_ended_ = false;
  bool held_ = false;  // the device state is held back until Release
  bool qemu_ended_ = false;
  bool seeks_end_ = true;
  std::vector<uint8_t> devices_;       // the bytes after RAM, kept while SeekEnd is searching
  std::vector<uint64_t> first_pages_;  // each RAM block's first page in the shadow
  PageSet ever_;                       // pages of the shadow that were ever written
  uint64_t page_ = 0;                  // the page that is being written
  size_t page_bytes_ = 0;
  bool in_page_ = false;

  std::mutex mutex_;  // guards the fields below
  PageSet dirty_;
  uint64_t dirty_with_bytes_ = 0;
  SourceCounters counters_;
  bool told_dirty_ = false;
  bool told_enough_ = false;
  bool reading_ = true;
  bool released_ = false;
  uint64_t last_sequence_ = 0;
  uint32_t rounds_ended_ = 0;
  uint32_t rounds_told_ = 0;
};

}  // namespace dwcp::qemu
