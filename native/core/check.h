// Assertions that stay enabled in release builds. A failure is a bug in dwcp, and continuing could
// corrupt guest memory. Input from a peer must never trigger one: it is validated first.
#pragma once
#include <cstdio>
#include <cstdlib>

#define DWCP_CHECK(holds, expected) \
  (__builtin_expect(!!(holds), 1) ? void() : ::dwcp::CheckFailed(expected, __FILE__, __LINE__))

namespace dwcp {

// The simulator's binding sets this hook to throw, so that a failure is reported with its seed.
inline thread_local void (*on_check_failed)(const char* expected) = nullptr;

// Prints the failed assertion and exits with status 70, as dwcp's TypeScript code does. The VMs are
// separate processes and keep running.
[[noreturn, gnu::cold, gnu::noinline]] inline void CheckFailed(const char* expected,
                                                               const char* file, int line) {
  if (on_check_failed != nullptr) on_check_failed(expected);
  std::fprintf(stderr, "dwcp: assertion failed at %s:%d: %s\n", file, line, expected);
  std::_Exit(70);
}

}  // namespace dwcp
