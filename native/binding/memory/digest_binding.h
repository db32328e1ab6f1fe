// JavaScript bindings for the digests that verify a migration. See src/native/digests.ts.
#pragma once
#include <napi.h>

#include "memory/digest_runs.h"
#include "memory/page_digests.h"

namespace dwcp {

// Returns the `NativeRuns` of src/native/digests.ts.
Napi::Value ToJavaScript(Napi::Env env, const DigestRuns& folded);

// A handle for `readDigestTable`, which keeps the table alive.
Napi::Value WrapDigestTable(Napi::Env env, PageDigests digests);

void RegisterDigests(Napi::Env env, Napi::Object exports);

}  // namespace dwcp
