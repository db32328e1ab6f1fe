// Lets what is built on a newer system run with glibc 2.34. The static libstdc++ and libgcc, and
// glibc's own headers, refer to a few later functions. Each program gets private versions of them.
// scripts/package.mjs refuses a build that needs any other.
#include <dlfcn.h>
#include <link.h>
#include <unistd.h>

#include <cstdarg>
#include <cstdint>
#include <cstdlib>

#define REPLACES(symbol) asm(#symbol) __attribute__((visibility("hidden")))

#if __GLIBC_MINOR__ >= 35
// The unwinder asks this for the exception tables of the code at an address.
int FindObject(void* address, dl_find_object* result) REPLACES(_dl_find_object);
int FindObject(void* address, dl_find_object* result) {
  struct Search {
    uintptr_t address;
    dl_find_object* result;
  } search{reinterpret_cast<uintptr_t>(address), result};
  const auto visit = [](dl_phdr_info* object, size_t, void* data) -> int {
    const auto [address, result] = *static_cast<Search*>(data);
    bool holds_address = false;
    *result = {};
    for (int index = 0; index < object->dlpi_phnum; ++index) {
      const auto& segment = object->dlpi_phdr[index];
      const uintptr_t start = object->dlpi_addr + segment.p_vaddr;
      if (segment.p_type == PT_LOAD && address - start < segment.p_memsz) holds_address = true;
      if (segment.p_type == PT_GNU_EH_FRAME) result->dlfo_eh_frame = reinterpret_cast<void*>(start);
    }
    return holds_address;
  };
  return dl_iterate_phdr(visit, &search) != 0 ? 0 : -1;
}
#endif

#if __GLIBC_MINOR__ >= 36
// For std::random_device.
uint32_t RandomWord() REPLACES(arc4random);
uint32_t RandomWord() {
  uint32_t word;
  if (getentropy(&word, sizeof word) != 0) std::abort();
  return word;
}
#endif

#if __GLIBC_MINOR__ >= 38
// The C23 parsers differ from the older ones only in accepting the prefix "0b".
#define USE_OLDER_PARSER(Number, name)                                     \
  Number Older_##name(const char*, char**, int) asm(#name);                \
  Number Newer_##name(const char*, char**, int) REPLACES(__isoc23_##name); \
  Number Newer_##name(const char* text, char** end, int base) {            \
    return Older_##name(text, end, base);                                  \
  }
USE_OLDER_PARSER(long, strtol)
USE_OLDER_PARSER(long long, strtoll)
USE_OLDER_PARSER(unsigned long, strtoul)
USE_OLDER_PARSER(unsigned long long, strtoull)

int OlderScan(const char* text, const char* format, va_list values) asm("__isoc99_vsscanf");
int Scan(const char* text, const char* format, ...) REPLACES(__isoc23_sscanf);
int Scan(const char* text, const char* format, ...) {
  va_list values;
  va_start(values, format);
  const int count = OlderScan(text, format, values);
  va_end(values);
  return count;
}
#endif
