// A set of a region's pages. It is a bitmap in blocks, and a block exists only once one of its
// pages was added. So a set costs memory and time for its pages, and not for the size of its
// region.
#pragma once
#include <cstdint>
#include <vector>

namespace dwcp {

class PageSet {
 public:
  static constexpr uint64_t kBlockPages = 1 << 14;

  explicit PageSet(uint64_t page_count) : page_count_(page_count) {}

  uint64_t page_count() const { return page_count_; }
  bool Has(uint64_t page) const {
    const uint64_t* words = Find(page / kBlockPages);
    return words != nullptr && (words[WordOf(page)] & BitOf(page)) != 0;
  }
  void Add(uint64_t page) { Make(page / kBlockPages)[WordOf(page)] |= BitOf(page); }
  void Remove(uint64_t page) {
    if (Has(page)) Make(page / kBlockPages)[WordOf(page)] &= ~BitOf(page);
  }
  void AddRange(uint64_t first, uint64_t count);
  void AddAll() { AddRange(0, page_count_); }
  void Clear() { blocks_ = std::vector<Block>(); }
  void Union(const PageSet& other);
  void Subtract(const PageSet& other);
  uint64_t Size() const;
  // First page at or after `from` that is in the set, or page_count() when there is none.
  uint64_t Next(uint64_t from) const { return Has(from) ? from : NextIn(from, page_count_); }
  // The first page from `from` to before `end` that is in the set, or is not, or else `end`.
  uint64_t NextIn(uint64_t from, uint64_t end) const { return Seek(from, end, true); }
  uint64_t NextAbsent(uint64_t from, uint64_t end) const { return Seek(from, end, false); }
  // Calls `visit(first, count)` for each run of the set's pages from `from` to before `end`.
  template <typename Visit>
  void ForEachRun(uint64_t from, uint64_t end, const Visit& visit) const {
    while ((from = NextIn(from, end)) < end) {
      const uint64_t first = from;
      from = NextAbsent(first, end);
      visit(first, from - first);
    }
  }
  // The page after the last one in the set, or 0 for an empty set.
  uint64_t End() const;
  // From now until Clear, threads may change different blocks at the same time.
  void ShareBetweenThreads();

 private:
  using Block = std::vector<uint64_t>;  // empty, or kBlockWords words
  static constexpr uint64_t kBlockWords = kBlockPages / 64;
  static uint64_t WordOf(uint64_t page) { return page % kBlockPages / 64; }
  static uint64_t BitOf(uint64_t page) { return uint64_t{1} << (page % 64); }

  uint64_t end_block() const { return first_block_ + blocks_.size(); }
  // Null if the block does not exist.
  const uint64_t* Find(uint64_t block) const {
    const uint64_t index = block - first_block_;
    return index < blocks_.size() && !blocks_[index].empty() ? blocks_[index].data() : nullptr;
  }
  uint64_t Seek(uint64_t from, uint64_t end, bool is_member) const;
  uint64_t* Make(uint64_t block);
  // Extends `blocks_` to have a place for this block.
  void GrowToBlock(uint64_t block);

  uint64_t page_count_;
  uint64_t first_block_ = 0;  // the number of the first of `blocks_`
  std::vector<Block> blocks_;
};

}  // namespace dwcp
