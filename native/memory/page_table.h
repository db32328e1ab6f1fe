// One value for each page of a region, initially zero. The kernel supplies the zeros lazily, so a
// table for a guest of many GiB costs next to nothing before it is used.
#pragma once
#include <sys/mman.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <memory>
#include <new>
#include <type_traits>

#include "memory/unmap.h"

namespace dwcp {

template <typename T>
class PageTable {
  static_assert(std::is_trivially_copyable_v<T>);

 public:
  explicit PageTable(uint64_t page_count) : size_(page_count), values_(Zeros(page_count)) {}
  T& operator[](uint64_t page) { return values_[page]; }
  const T& operator[](uint64_t page) const { return values_[page]; }
  // Unlike assigning zero, this allocates nothing.
  void Reset(uint64_t page) {
    if (values_[page] != T{}) values_[page] = T{};
  }
  // Call before reading entries that will then be written. A first read would map the kernel's page
  // of zeros, and replacing that interrupts every core on which this process runs.
  void ExpectWrites(uint64_t first, uint64_t end) {
    constexpr uint64_t kPerMemoryPage = std::max<size_t>(1, 4096 / sizeof(T));
    for (uint64_t page = first; page < end; page += kPerMemoryPage - page % kPerMemoryPage) {
      // This changes nothing, but faults as a write.
      unsigned char zero = 0;
      __atomic_compare_exchange_n(reinterpret_cast<unsigned char*>(&values_[page]), &zero, 0, false,
                                  __ATOMIC_RELAXED, __ATOMIC_RELAXED);
    }
  }
  uint64_t size() const { return size_; }
  // Saves page faults in a table that fills densely, such as a hash table.
  void UseHugePages() {
    const size_t bytes = values_.get_deleter().mapped_bytes;
    if (bytes > 0) (void)madvise(values_.get(), bytes, MADV_HUGEPAGE);
  }
  void Clear() { values_ = Zeros(size_); }

 private:
  static constexpr size_t kMappedBytesMin = 2 << 20;
  struct Free {
    size_t mapped_bytes;  // 0 for a table on the heap
    void operator()(T* values) const {
      if (mapped_bytes == 0) return std::free(values);
      UnmapSoon(values, mapped_bytes);
    }
  };
  using Values = std::unique_ptr<T[], Free>;

  // The kernel would count a large table on the heap in full, and then refuse to fork the process.
  static Values Zeros(uint64_t count) {
    const size_t bytes = count * sizeof(T);
    if (bytes < kMappedBytesMin) {
      void* values = std::calloc(count + 1, sizeof(T));
      if (values == nullptr) throw std::bad_alloc();
      return Values(static_cast<T*>(values), Free{0});
    }
    void* values = mmap(nullptr, bytes, PROT_READ | PROT_WRITE,
                        MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (values == MAP_FAILED) throw std::bad_alloc();
    (void)madvise(values, bytes, MADV_DONTFORK);
    // With huge pages, each scattered entry would cost 2 MiB.
    (void)madvise(values, bytes, MADV_NOHUGEPAGE);
    return Values(static_cast<T*>(values), Free{bytes});
  }

  uint64_t size_;
  Values values_;
};

}  // namespace dwcp
