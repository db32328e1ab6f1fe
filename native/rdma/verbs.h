// The types of libibverbs and librdmacm, if their headers exist at build time. The libraries are
// loaded at run time (library.h), so one build also serves machines without them.
// DWCP_WITHOUT_VERBS forces a build as if the headers were missing.
#pragma once

#if !defined(DWCP_WITHOUT_VERBS) && __has_include(<infiniband/verbs.h>) && \
    __has_include(<rdma/rdma_cma.h>)
#define DWCP_HAS_VERBS 1
#include <infiniband/verbs.h>
#include <rdma/rdma_cma.h>
#else
#define DWCP_HAS_VERBS 0
#endif
