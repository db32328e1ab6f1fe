// Finds hot pages in a pass over the RAM, by hashing pages some time before their turn. A page is
// hot if the guest has meanwhile changed too much of it for a delta. Sending it now would be in
// vain, because the guest is likely to do that again.
#pragma once
#include <deque>
#include <memory>

#include "memory/page_digester.h"
#include "memory/region.h"

namespace dwcp {

class LookAhead {
 public:
  // 1 GiB, whose hashes take 34 MiB.
  static constexpr uint64_t kPagesMax = 1 << 18;
  enum class Change { kUnknown, kNone, kPart, kMost };

  explicit LookAhead(std::shared_ptr<Region> ram) : ram_(std::move(ram)) {}

  // Hashes a few more pages before `end`. Returns false if there are none, or no room for them.
  // Throws std::system_error.
  bool Advance(uint64_t end);
  // Compares a page whose turn has come, and forgets it and all before it.
  Change Take(uint64_t page, const uint8_t* bytes);

 private:
  struct Entry {
    uint64_t page;
    GridHashes hashes;
  };

  const std::shared_ptr<Region> ram_;
  const PageDigester hasher_ = PageDigester::Random();
  std::deque<Entry> entries_;  // ascending, and without zero pages
  uint64_t next_page_ = 0;
};

}  // namespace dwcp
