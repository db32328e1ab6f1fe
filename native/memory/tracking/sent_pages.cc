#include "memory/tracking/sent_pages.h"

#include <unistd.h>

#include <cerrno>
#include <system_error>
#include <utility>

namespace dwcp {

SentPages::SentPages(uint64_t page_count) : hashes_(page_count) {
  if (getentropy(key_.data(), key_.size()) == 0) return;
  throw std::system_error(errno, std::generic_category(), "getentropy");
}

bool SentPages::Notes::Changed(uint64_t page, const uint8_t* copy) {
  Hash hash;
  hasher_.Hash(copy, hash.data());
  return std::exchange(pages_->hashes_[page], hash) != hash;
}

}  // namespace dwcp
