// Identifies a transfer of pages or bytes between two hosts. Together with a sequence number, it
// identifies one chunk of that transfer.
#pragma once
#include <cstdint>

namespace dwcp {

struct TransferName {
  uint64_t id;
  uint32_t epoch;
};

inline bool operator==(const TransferName& a, const TransferName& b) {
  return a.id == b.id && a.epoch == b.epoch;
}

}  // namespace dwcp
