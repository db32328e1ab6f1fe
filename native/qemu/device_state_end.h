// Recognises the end of a migration stream. For every machine type since 2.3, QEMU ends it with an
// EOF marker and a length-prefixed JSON description of the devices.
#pragma once
#include <vector>

#include "qemu/stream_format.h"
#include "qemu/token_reader.h"

namespace dwcp::qemu {

class DeviceStateEnd {
 public:
  // Takes the bytes that follow the RAM. Returns true once, for those that complete the stream.
  bool IsCompletedBy(const std::vector<uint8_t>& bytes) {
    if (!is_searching_) return false;
    devices_.insert(devices_.end(), bytes.begin(), bytes.end());
    const bool is_whole = IsWhole();
    is_searching_ = !is_whole && devices_.size() < kSearchedBytesMax;
    if (!is_searching_) devices_ = {};
    return is_whole;
  }

 private:
  static constexpr size_t kSearchedBytesMax = 16 << 20;

  bool IsWhole() const {
    constexpr size_t kHeadBytes = 6;
    if (devices_.size() <= kHeadBytes || devices_.back() != '}') return false;
    for (size_t at = devices_.size() - kHeadBytes - 1; at > 0; at--) {
      const uint8_t* mark = devices_.data() + at - 1;
      if (mark[0] != kTypeEndOfStream || mark[1] != kTypeDescription || mark[kHeadBytes] != '{') {
        continue;
      }
      FieldReader in(mark + 2, 4);
      if (in.Be32() == devices_.size() - (at - 1) - kHeadBytes) return true;
    }
    return false;
  }

  bool is_searching_ = true;
  std::vector<uint8_t> devices_;
};

}  // namespace dwcp::qemu
