#include "memory/page_set.h"

#include <algorithm>

namespace dwcp {

void PageSet::GrowToBlock(uint64_t block) {
  if (blocks_.empty()) first_block_ = block;
  if (block < first_block_) {
    blocks_.insert(blocks_.begin(), first_block_ - block, Block());
    first_block_ = block;
  }
  if (block >= end_block()) blocks_.resize(block - first_block_ + 1);
}

uint64_t* PageSet::Make(uint64_t block) {
  GrowToBlock(block);
  Block& words = blocks_[block - first_block_];
  if (words.empty()) words.resize(kBlockWords);
  return words.data();
}

void PageSet::ShareBetweenThreads() {
  GrowToBlock(0);
  GrowToBlock(page_count_ / kBlockPages);
}

void PageSet::AddRange(uint64_t first, uint64_t count) {
  for (const uint64_t end = first + count; first < end;) {
    const uint64_t bits = std::min(end - first, 64 - first % 64);
    Make(first / kBlockPages)[WordOf(first)] |= ~uint64_t{0} >> (64 - bits) << (first % 64);
    first += bits;
  }
}

void PageSet::Union(const PageSet& other) {
  for (uint64_t block = other.first_block_; block < other.end_block(); block++) {
    const uint64_t* added = other.Find(block);
    if (added == nullptr) continue;
    uint64_t* words = Make(block);
    for (uint64_t i = 0; i < kBlockWords; i++) words[i] |= added[i];
  }
}

void PageSet::Subtract(const PageSet& other) {
  for (uint64_t block = other.first_block_; block < other.end_block(); block++) {
    const uint64_t* removed = other.Find(block);
    if (removed == nullptr || Find(block) == nullptr) continue;
    uint64_t* words = Make(block);
    uint64_t left = 0;
    for (uint64_t i = 0; i < kBlockWords; i++) left |= words[i] &= ~removed[i];
    if (left == 0) blocks_[block - first_block_] = Block();
  }
}

uint64_t PageSet::Size() const {
  uint64_t size = 0;
  for (const Block& words : blocks_) {
    for (const uint64_t word : words) {
      if (word != 0) size += static_cast<uint64_t>(__builtin_popcountll(word));
    }
  }
  return size;
}

uint64_t PageSet::Seek(uint64_t from, uint64_t end, bool is_member) const {
  if (is_member) from = std::max(from, first_block_ * kBlockPages);
  const uint64_t last = is_member ? std::min(end, end_block() * kBlockPages) : end;
  const uint64_t flipped = is_member ? 0 : ~uint64_t{0};
  while (from < last) {
    const uint64_t start = from - from % kBlockPages;
    if (const uint64_t* words = Find(from / kBlockPages)) {
      const uint64_t word_count = std::min(kBlockWords, (last - start + 63) / 64);
      uint64_t index = WordOf(from);
      uint64_t word = (words[index] ^ flipped) & ~(BitOf(from) - 1);
      while (word == 0 && ++index < word_count) word = words[index] ^ flipped;
      if (word != 0) return std::min<uint64_t>(end, start + index * 64 + __builtin_ctzll(word));
    } else if (!is_member) {
      return from;
    }
    from = start + kBlockPages;
  }
  return end;
}

uint64_t PageSet::End() const {
  for (uint64_t block = end_block(); block-- > first_block_;) {
    const uint64_t* words = Find(block);
    for (uint64_t index = kBlockWords; words != nullptr && index-- > 0;) {
      if (words[index] == 0) continue;
      const auto unused_bits = static_cast<uint64_t>(__builtin_clzll(words[index]));
      return block * kBlockPages + (index + 1) * 64 - unused_bits;
    }
  }
  return 0;
}

}  // namespace dwcp
