#include "codec/chain_pool.h"

#include <algorithm>
#include <atomic>
#include <utility>

namespace dwcp {
namespace {

// Opening a chain takes some milliseconds, which a few chunks would not earn back.
constexpr uint64_t kRequestsBeforeOpening = 8;
// A chain changes its level only by forgetting its past, so it must have been passed over this
// often.
constexpr uint64_t kRequestsUntilStale = 64;
constexpr uint64_t kIdleUs = 5'000'000;
// A chain takes up to 80 MiB. This bounds them across all transfers of the process.
constexpr int kOpenChainsMax = 8;
std::atomic<int> open_chains{0};

bool ReserveChain() {
  if (++open_chains <= kOpenChainsMax) return true;
  open_chains--;
  return false;
}

}  // namespace

ChainPool::ChainPool() {
  for (uint16_t chain = 0; chain < kChainsMax; chain++) slots_.push_back({ChainEncoder(chain)});
}

ChainEncoder* ChainPool::Lend(CodecChoice* choice) {
  if (choice->codec != Codec::kChain) return nullptr;
  Slot* slot = ++requests_ > kRequestsBeforeOpening ? Choose(choice->level) : nullptr;
  *choice = slot == nullptr ? kUnchained : CodecChoice{Codec::kChain, slot->chain.level()};
  if (slot == nullptr) return nullptr;
  slot->state = State::kLent;
  slot->last_request = requests_;
  return &slot->chain;
}

ChainPool::Slot* ChainPool::Choose(int level) {
  Slot *closed = nullptr, *other_level = nullptr;
  for (Slot& slot : slots_) {
    if (slot.state == State::kIdle && slot.chain.level() == level) return &slot;
    if (slot.state == State::kIdle) other_level = &slot;
    if (slot.state == State::kClosed && closed == nullptr) closed = &slot;
  }
  const bool is_stale =
      other_level != nullptr && requests_ - other_level->last_request > kRequestsUntilStale;
  if (!is_stale && (closed == nullptr || !ReserveChain())) return other_level;
  Slot* fresh = is_stale ? other_level : closed;
  fresh->chain.Restart(level);
  return fresh;
}

void ChainPool::Return(const ChainEncoder* chain) {
  for (Slot& slot : slots_) {
    if (&slot.chain == chain) slot.state = State::kIdle;
  }
}

void ChainPool::Tick(uint64_t now_us) {
  const auto is_lent = [](const Slot& slot) { return slot.state == State::kLent; };
  const bool was_asked = std::exchange(requests_at_tick_, requests_) != requests_;
  if (was_asked || std::any_of(slots_.begin(), slots_.end(), is_lent)) active_us_ = now_us;
  if (now_us - active_us_ > kIdleUs) CloseAll();
}

void ChainPool::CloseAll() {
  for (Slot& slot : slots_) {
    if (std::exchange(slot.state, State::kClosed) == State::kClosed) continue;
    slot.chain.Restart(slot.chain.level());
    open_chains--;
  }
  requests_ = requests_at_tick_ = 0;
}

}  // namespace dwcp
