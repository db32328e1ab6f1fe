// Digests of some pages of a region, as JavaScript gets them.
#pragma once
#include <napi.h>

#include "memory/page_kernels.h"

namespace dwcp {

// `copy` gets the first page, how many, and where to put their digests.
template <typename Copy>
Napi::Value DigestBuffer(Napi::Env env, uint64_t page_count, uint64_t first, uint64_t count,
                         Copy copy) {
  if (first > page_count || count > page_count - first) {
    throw Napi::RangeError::New(env, "pages outside of the region");
  }
  auto out = Napi::Buffer<uint8_t>::New(env, count * sizeof(PageDigest));
  copy(first, count, reinterpret_cast<PageDigest*>(out.Data()));
  return out;
}

}  // namespace dwcp
