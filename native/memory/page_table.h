// One value for each page of a region, initially zero. The kernel supplies the zeros lazily, so a
// table for a guest of many GiB costs next to nothing before it is used.
#pragma once
#include <sys/mman.h>

#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <memory>
#include <new>
#include <type_traits>

namespace dwcp {

template <typename T>
class PageTable {
  static_assert(std::is_trivially_copyable_v<T>);

 public:
  explicit PageTable(uint64_t page_count) : size_(page_count), values_(Zeros(page_count)) {}
  T& operator[](uint64_t page) { return values_[page]; }
  const T& operator[](uint64_t page) const { return values_[page]; }
  uint64_t size() const { return size_; }
  // For a hash table. Its first uses would otherwise each wait for two page faults.
  void ExpectRandomAccess() {
    constexpr uintptr_t kPageMask = 4095;
    const uintptr_t start = reinterpret_cast<uintptr_t>(values_.get()) & ~kPageMask;
    if (size_ * sizeof(T) >= kHugePageBytes)
      (void)madvise(reinterpret_cast<void*>(start), size_ * sizeof(T), MADV_HUGEPAGE);
  }
  void Clear() { values_.reset(Zeros(size_)); }

 private:
  static constexpr size_t kHugePageBytes = 2 << 20;
  struct Free {
    void operator()(T* values) const { std::free(values); }
  };
  static T* Zeros(uint64_t count) {
    void* values = std::calloc(count + 1, sizeof(T));
    if (values == nullptr) throw std::bad_alloc();
    return static_cast<T*>(values);
  }

  uint64_t size_;
  std::unique_ptr<T[], Free> values_;
};

}  // namespace dwcp
