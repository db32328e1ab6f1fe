// The blocking operations on a VM's files. src/hypervisors/storage/operations.ts has each one's
// arguments, and reads its answer.
#pragma once
#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <vector>

namespace dwcp::disk {

struct FileRequest {
  std::string operation;
  // Absolute. For an operation on a descriptor, where that file was found.
  std::string path;
  // A second path, or bytes.
  std::string text;
  // A descriptor comes first.
  std::vector<int64_t> numbers;
  // Mount points and files that hang.
  std::set<std::string> avoided;
};

// Hears of each path, without links, just before it is touched.
using OnPlace = std::function<void(const std::string&)>;

// Answers with bytes, or with 64-bit numbers. Throws std::system_error, which has ECANCELED if the
// path leads through an avoided place.
std::string Perform(const FileRequest& request, const OnPlace& on_place);

}  // namespace dwcp::disk
