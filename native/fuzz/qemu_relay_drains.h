// Checks when qemu::Source stops reading from QEMU to drain, on a link that is late to acknowledge.
#pragma once
#include <chrono>
#include <string>
#include <utility>

#include "core/check.h"
#include "engine/local_socket.h"
#include "fuzz/fake_qemu.h"
#include "qemu/source.h"

namespace dwcp::qemu {

// QEMU writes two passes over its RAM, one of the even pages and one of the odd pages.
class TwoPasses {
 public:
  TwoPasses(const std::string& directory, uint64_t pass_pages, uint8_t second_section)
      : pass_pages_(pass_pages),
        control_path_(directory + "/control"),
        control_{ListenLocal(control_path_)},
        source_([] {}, directory + "/out", control_path_, BlockChoice{kPageBytes, {}}),
        qemu_{ConnectLocal(directory + "/out")},
        stream_(2 * pass_pages) {
    for (const uint64_t first : {0, 1}) {
      stream_.BeginSection(first == 0 ? kTypeSectionPart : second_section);
      for (uint64_t page = first; page < 2 * pass_pages; page += 2) stream_.Page(page, 1);
      stream_.EndSection();
    }
  }

  ~TwoPasses() {
    qemu_.Close();
    control_.Close();
    unlink(control_path_.c_str());
  }

  Source& source() { return source_; }
  void StartAcknowledging() { acknowledges_ = true; }
  bool ReadsBoth() { return Reads(2 * pass_pages_, kLongWait); }

  // The read that shows the end of the first pass may hold some pages of the second.
  bool StopsAfterFirst() {
    const uint64_t too_many = pass_pages_ + PageQueue::kBufferBytes / kPageBytes + 1;
    return Reads(pass_pages_, kLongWait) && !Reads(too_many, kShortWait);
  }

  bool StopsWhenAsked() {
    if (!Reads(1, kLongWait)) return false;
    source_.Drain();
    return !Reads(pass_pages_, kShortWait);
  }

 private:
  using Clock = std::chrono::steady_clock;
  static constexpr std::chrono::milliseconds kShortWait{200}, kLongWait{60000};

  // Whether the relay has queued this many pages in all before the time is up.
  bool Reads(uint64_t pages, Clock::duration within) {
    const std::vector<uint8_t>& bytes = stream_.out.bytes;
    for (const auto end = Clock::now() + within; Clock::now() < end; usleep(100)) {
      written_bytes_ += qemu_.Write(bytes.data() + written_bytes_, bytes.size() - written_bytes_);
      TakeBatch();
      if (taken_pages_ >= pages) return true;
    }
    return false;
  }

  void TakeBatch() {
    const std::shared_ptr<PageQueue> queue = source_.pages();
    if (queue == nullptr) return;
    if (const std::optional<PageSet> batch = queue->Take(1)) {
      unacknowledged_batches_++;
      taken_pages_ += batch->Size();
    }
    if (acknowledges_) queue->Acknowledge(std::exchange(unacknowledged_batches_, 0));
  }

  const uint64_t pass_pages_;
  const std::string control_path_;
  End control_;
  Source source_;
  End qemu_;
  StreamBuilder stream_;
  size_t written_bytes_ = 0;
  size_t unacknowledged_batches_ = 0;
  uint64_t taken_pages_ = 0;
  bool acknowledges_ = false;
};

constexpr uint64_t kLongPass = PassTracker::kUndrainedPagesMin;

inline void CheckPassTracker() {
  PassTracker tracker;
  const auto needs_drain_after = [&tracker](uint32_t block, uint64_t pages) {
    Token page;
    page.kind = TokenKind::kPage;
    page.block = block;
    for (; page.offset < pages * kPageBytes; page.offset += kPageBytes) tracker.OnPage(page);
    return tracker.needs_drain();
  };
  DWCP_CHECK(!needs_drain_after(0, kLongPass), "the first page ends no pass");
  DWCP_CHECK(!needs_drain_after(1, 1), "the next block belongs to the same pass");
  DWCP_CHECK(needs_drain_after(0, 1), "an earlier block begins another pass");
  tracker.OnDrained();
  DWCP_CHECK(!needs_drain_after(0, 1), "only pages since the last drain count");
}

inline void CheckDrains(const std::string& directory) {
  {
    TwoPasses passes(directory, kLongPass, kTypeSectionPart);
    DWCP_CHECK(passes.StopsAfterFirst(), "the next pass waits for the pages that are on their way");
    passes.StartAcknowledging();
    DWCP_CHECK(passes.ReadsBoth(), "the next pass follows once they are acknowledged");
  }
  {
    TwoPasses passes(directory, kLongPass, kTypeSectionPart);
    DWCP_CHECK(passes.StopsAfterFirst(), "the relay drains");
    passes.source().ReadToEnd();
    DWCP_CHECK(passes.ReadsBoth(), "the switchover ends a drain's wait");
  }
  {
    TwoPasses passes(directory, kLongPass, kTypeSectionPart);
    DWCP_CHECK(passes.StopsWhenAsked(), "the agent can ask for a drain within a pass");
    passes.StartAcknowledging();
    DWCP_CHECK(passes.ReadsBoth(), "the relay reads on by itself after that drain");
  }
  DWCP_CHECK(TwoPasses(directory, kLongPass, kTypeSectionEnd).ReadsBoth(),
             "the pass over a paused VM does not wait");
  DWCP_CHECK(TwoPasses(directory, kLongPass - 1, kTypeSectionPart).ReadsBoth(),
             "a short pass is not worth a round trip");
}

}  // namespace dwcp::qemu
