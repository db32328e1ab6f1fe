// A FIFO of bytes whose contents are always contiguous in memory.
#pragma once
#include <cstdint>
#include <cstring>
#include <vector>

namespace dwcp::relay {

class ByteQueue {
 public:
  const uint8_t* data() const { return bytes_.data() + begin_; }
  size_t size() const { return end_ - begin_; }
  bool empty() const { return begin_ == end_; }

  // Returns space for `count` bytes at the end. Call Grow with the number actually written.
  uint8_t* ReserveTail(size_t count) {
    if (end_ + count > bytes_.size() && begin_ > 0) {
      std::memmove(bytes_.data(), data(), size());
      end_ -= begin_;
      begin_ = 0;
    }
    if (end_ + count > bytes_.size()) bytes_.resize(end_ + count);
    return bytes_.data() + end_;
  }
  void Grow(size_t count) { end_ += count; }

  void Append(const uint8_t* bytes, size_t count) {
    if (count == 0) return;
    std::memcpy(ReserveTail(count), bytes, count);
    Grow(count);
  }
  // Appends a number in big-endian order, as NBD and the relay's frames require.
  template <typename Number>
  void Put(Number number) {
    uint8_t* out = ReserveTail(sizeof number);
    for (size_t at = 0; at < sizeof number; at++) {
      out[at] = static_cast<uint8_t>(number >> 8 * (sizeof number - 1 - at));
    }
    Grow(sizeof number);
  }

  void Drop(size_t count) {
    begin_ += count;
    if (empty()) Clear();
  }
  void Clear() { begin_ = end_ = 0; }
  void MoveTo(ByteQueue* other, size_t count) {
    other->Append(data(), count);
    Drop(count);
  }

 private:
  std::vector<uint8_t> bytes_;
  size_t begin_ = 0, end_ = 0;
};

}  // namespace dwcp::relay
