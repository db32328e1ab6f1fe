#include "qemu/pages/deferred_pages.h"

#include <algorithm>
#include <utility>

namespace dwcp::qemu {
namespace {

// Under KVM, QEMU forgets the earlier writes to each GiB as it gets there. A page that is deferred
// for such a write would not come again, and so would add to the downtime.
constexpr uint64_t kTrackedTogetherPages = 1 << 18;
// Proves that `ram_` is the memory that QEMU sends, before any page depends on that.
constexpr uint64_t kUnchangedPagesMin = 64;

}  // namespace

DeferredPages::DeferredPages(std::shared_ptr<Region> ram)
    : ram_(std::move(ram)), look_ahead_(ram_), deferred_(ram_->page_count()) {}

void DeferredPages::Filter(std::vector<PageQueue::Page>* pages) {
  const auto defers = [this](const PageQueue::Page& page) { return Defers(page); };
  pages->erase(std::remove_if(pages->begin(), pages->end(), defers), pages->end());
}

bool DeferredPages::Defers(const PageQueue::Page& page) {
  if (page.number >= ram_->page_count()) return false;
  deferred_.Remove(page.number);
  if (page.number <= last_page_) look_ahead_.reset();
  last_page_ = page.number;
  if (!look_ahead_) return false;
  const auto change = look_ahead_->Take(page.number, page.bytes ? page.bytes : kZeroPage);
  unchanged_pages_ += change == LookAhead::Change::kNone;
  if (change != LookAhead::Change::kMost || unchanged_pages_ < kUnchangedPagesMin) return false;
  deferred_.Add(page.number);
  return true;
}

bool DeferredPages::Search() {
  if (!look_ahead_ || !last_page_) return false;
  return look_ahead_->Advance((*last_page_ / kTrackedTogetherPages + 1) * kTrackedTogetherPages);
}

bool DeferredPages::Read(uint8_t* buffer, size_t buffer_bytes,
                         std::vector<PageQueue::Page>* pages) {
  look_ahead_.reset();
  for (size_t at = 0; at + kPageBytes <= buffer_bytes && !empty(); at += kPageBytes) {
    const uint64_t page = deferred_.Next(read_end_);
    read_end_ = page + 1;
    ram_->Read(page, buffer + at);
    pages->push_back({static_cast<uint32_t>(page), buffer + at});
  }
  return ram_->error() == 0;
}

}  // namespace dwcp::qemu
