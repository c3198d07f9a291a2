/* The part of <pthread.h> that base/crypto/hash.c uses, for a program with one thread. */
#ifndef QUIPU_CLIENT_WEB_WASM_INCLUDE_PTHREAD_H
#define QUIPU_CLIENT_WEB_WASM_INCLUDE_PTHREAD_H

#include <sys/types.h>

#define PTHREAD_ONCE_INIT 0
#define pthread_once(once, run) (*(once) ? 0 : (*(once) = 1, run(), 0))
#define pthread_key_create(key, destructor) ((void)(key), (void)(destructor), 0)
#define pthread_setspecific(key, value) 0

#endif
