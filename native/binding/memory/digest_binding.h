// JavaScript bindings for the digests that verify a migration. See src/native/digests.ts.
#pragma once
#include <napi.h>

#include "memory/digest_runs.h"
#include "memory/page_digests.h"
#include "memory/read_back.h"

namespace dwcp {

// Returns the `NativeRuns` of src/native/digests.ts.
Napi::Value ToJavaScript(Napi::Env env, const DigestRuns& folded);

// A handle for `readDigestTable`, which keeps the table alive.
Napi::Value WrapDigestTable(Napi::Env env, PageDigests digests);

// For a JavaScript function whose arguments begin with (table, pages, key, done). Removes the
// intact pages from the PageSet `pages`, on other threads. See FindChangedPages.
void RemoveIntactPages(const Napi::CallbackInfo& info, PageReader read, uint64_t page_count);

void RegisterDigests(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
