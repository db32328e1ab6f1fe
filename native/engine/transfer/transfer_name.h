// A transfer's name. The name and a sequence number identify a chunk.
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
