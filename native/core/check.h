// Assertions that stay on. A failure is a bug of ours, and going on could write into a guest.
// A peer's bytes never decide an assertion: they are refused before.
#pragma once
#include <cstdio>
#include <cstdlib>

#define DWCP_CHECK(holds, expected) \
  (__builtin_expect(!!(holds), 1) ? void() : ::dwcp::CheckFailed(expected, __FILE__, __LINE__))

namespace dwcp {

// The simulator's binding throws from this hook, so that a failure becomes the finding of a seed.
inline thread_local void (*on_check_failed)(const char* expected) = nullptr;

// The exit code is that of a failed assertion in TypeScript. Guests outlive the process.
[[noreturn, gnu::cold, gnu::noinline]] inline void CheckFailed(const char* expected,
                                                               const char* file, int line) {
  if (on_check_failed != nullptr) on_check_failed(expected);
  std::fprintf(stderr, "dwcp: assertion failed at %s:%d: %s\n", file, line, expected);
  std::_Exit(70);
}

}  // namespace dwcp
