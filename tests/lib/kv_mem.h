/* In-memory implementation of struct kv, attached to a file of a simulated disk.
 *
 * A commit is atomic and durable, and counts as one operation for disk_sim_crash_at(). A crash
 * loses uncommitted changes, and may lose the entire database if its directory entry was never
 * synced. open() requires a disk_sim disk and ignores `arg`. */
#ifndef QUIPU_TESTS_LIB_KV_MEM_H
#define QUIPU_TESTS_LIB_KV_MEM_H

#include "log/kv/kv.h"

extern const struct kv_ops kv_mem;

#endif
