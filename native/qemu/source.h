// The source's end: QEMU writes its migration into a socket of ours. Pages go into a shadow of the
// guest's RAM, one block behind the other, and into the dirty set. All other bytes go, in
// order, into the control stream. A stream that is not understood is passed through as it is, which
// is decided before its first page.
#pragma once
#include <memory>

#include "memory/page_set.h"
#include "memory/region.h"
#include "qemu/relay.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

struct SourceCounters {
  uint64_t pages = 0;             // records with bytes
  uint64_t zero_pages = 0;        // records of zeros, whether the page travels or not
  uint64_t still_zero_pages = 0;  // of those: never were anything else, and do not travel
  uint64_t dirty_pages = 0;
  uint64_t shadow_pages = 0;  // that hold or held something
};

class Source final : public Relay, private TokenSink {
 public:
  // Listens at `listen_path` for QEMU and connects to the control stream at `control_path`. Throws
  // std::system_error.
  Source(Notify notify, std::shared_ptr<Region> shadow, std::string listen_path,
         const std::string& control_path, uint64_t backlog_bytes);
  ~Source() override;

  // Moves the dirty set into `pages`, which must have the shadow's size. Returns the number moved.
  uint64_t TakeDirty(PageSet* pages);
  // QEMU's writes block while the source does not read.
  void SetReading(bool reading);
  uint64_t page_count() const { return shadow_->page_count(); }
  void EndRound();
  // The last page was taken, so the devices may follow. The Target holds them back until the pages
  // have landed up to chunk `last_sequence`; 0 says that all pages have landed already.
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
  bool held_ = false;  // the devices wait until the last page was taken
  bool qemu_ended_ = false;
  bool seeks_end_ = true;
  std::vector<uint8_t> devices_;       // all that followed RAM so far, while its end is sought
  std::vector<uint64_t> first_pages_;  // of each block, in the shadow
  PageSet ever_;                       // pages that the shadow holds something of
  uint64_t page_ = 0;                  // being written, and how far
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
