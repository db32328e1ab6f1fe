// libFuzzer target for deltas. Any record is rejected or stays within its bytes and its page, and
// the delta between any two pages turns the first into the second. See scripts/sanitize.mjs.
#include <cstdlib>
#include <vector>

#include "codec/delta.h"
#include "memory/page_kernels.h"

namespace {

using Bytes = std::vector<uint8_t>;

void Require(bool holds) {
  if (!holds) abort();
}

void ReadHostileRecord(const uint8_t* data, size_t bytes) {
  const auto found = dwcp::DeltaRecord::Read(data, bytes);
  if (!found) return;
  Require(found->bytes() <= bytes);
  // The sanitizer sees a read past the record's end only if its allocation ends there.
  const Bytes record(data, data + found->bytes());
  Require(!dwcp::DeltaRecord::Read(record.data(), record.size() - 1));
  Bytes page(dwcp::kPageBytes);
  dwcp::DeltaRecord::Read(record.data(), record.size()).value().ApplyTo(page.data());
}

// Each three bytes of the input are an offset and a value to write there.
void CarryEdits(const uint8_t* data, size_t bytes) {
  // The key is fixed, so that a failure can be repeated.
  static const dwcp::PageDigester digester = dwcp::PageDigester::Public();
  Bytes before(dwcp::kPageBytes, 0x55), after = before;
  for (size_t at = 0; at + 3 <= bytes; at += 3) {
    after[(data[at] << 8 | data[at + 1]) % after.size()] = data[at + 2];
  }
  const auto cells = dwcp::ChangedCells::Between(digester.HashGrid(before.data()),
                                                 digester.HashGrid(after.data()));
  if (cells.bytes() > dwcp::kDeltaBytesMax) return;
  const dwcp::PageDigest digest = digester.Digest(after.data());
  Bytes record(dwcp::kDeltaHeaderBytes + cells.bytes());
  Require(dwcp::WriteDelta(record.data(), after.data(), digest, cells) == record.size());
  const auto delta = dwcp::DeltaRecord::Read(record.data(), record.size());
  Require(delta.value().ApplyTo(before.data()) == digest && before == after);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t bytes) {
  ReadHostileRecord(data, bytes);
  CarryEdits(data, bytes);
  return 0;
}
