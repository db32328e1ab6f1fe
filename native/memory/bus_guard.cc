#include "memory/bus_guard.h"

#include <sys/mman.h>

#include <array>
#include <atomic>
#include <cerrno>
#include <csignal>
#include <mutex>
#include <system_error>

namespace dwcp {
namespace {

// One memory mapping that is guarded against SIGBUS. The signal handler may take no lock, so the
// mappings are kept in a fixed array with atomic fields.
struct Slot {
  std::atomic<uint8_t*> data{nullptr};
  std::atomic<uint64_t> size_bytes{0};
  std::atomic<bool> lost{false};
};
std::array<Slot, 1024> slots;
struct sigaction former_action;

bool RecoverFromFault(const uint8_t* address) {
  for (Slot& slot : slots) {
    uint8_t* data = slot.data;
    const uint64_t size_bytes = slot.size_bytes;
    if (data == nullptr || address < data || address >= data + size_bytes) continue;
    // Read `data` again: if another mapping has reused this entry, `size_bytes` may not belong to
    // it.
    if (slot.data != data) continue;
    slot.lost = true;
    constexpr int kFlags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE | MAP_FIXED;
    return mmap(data, size_bytes, PROT_READ | PROT_WRITE, kFlags, -1, 0) != MAP_FAILED;
  }
  return false;
}

void OnBusError(int, siginfo_t* info, void*) {
  const bool is_fault = info->si_code > 0;
  if (is_fault && RecoverFromFault(static_cast<const uint8_t*>(info->si_addr))) return;
  // This SIGBUS is not from a guarded mapping, so pass it to the previous handler. A real fault
  // recurs when we return; a signal sent by a process has to be raised again.
  sigaction(SIGBUS, &former_action, nullptr);
  if (!is_fault) raise(SIGBUS);
}

void InstallHandler() {
  struct sigaction action {};
  action.sa_sigaction = OnBusError;
  action.sa_flags = SA_SIGINFO;
  sigaction(SIGBUS, &action, &former_action);
}

}  // namespace

BusGuard::BusGuard(uint8_t* data, uint64_t size_bytes) {
  static std::once_flag installed;
  std::call_once(installed, InstallHandler);
  for (slot_ = 0; slot_ < slots.size(); slot_++) {
    uint8_t* none = nullptr;
    if (!slots[slot_].data.compare_exchange_strong(none, data)) continue;
    slots[slot_].lost = false;
    slots[slot_].size_bytes = size_bytes;
    return;
  }
  throw std::system_error(EMFILE, std::generic_category(),
                          "the RAM of too many VMs is mapped at once");
}

BusGuard::~BusGuard() {
  slots[slot_].size_bytes = 0;
  slots[slot_].data = nullptr;
}

bool BusGuard::lost() const { return slots[slot_].lost; }

}  // namespace dwcp
