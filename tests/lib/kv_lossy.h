/* Injection of lost rows. A flipped bit in a key makes a row disappear while the
 * rows that refer to it remain. Code that reads rows must survive that, so that the replica
 * can be repaired. */
#ifndef QUIPU_TESTS_LIB_KV_LOSSY_H
#define QUIPU_TESTS_LIB_KV_LOSSY_H

#include "log/kv/kv.h"

/* Forks. Returns true in the child, which must end with _exit(0). The parent waits, aborts if
 * the child crashed or hung, and returns false. */
bool kv_lossy_fork(void);

/* kv_mem's get(), except that reading an existing row first forks a child in which that row
 * does not exist. Each child loses one row. Use only in a child of kv_lossy_fork(). */
int kv_lossy_get(struct kv *kv, const void *key, size_t klen, const void **val, size_t *vlen,
		 struct err *e);

#endif
