/* A media store (store.h) backed by a directory. Each file holds the object's bytes followed by
 * a 64-byte trailer:
 *
 *   0   magic "quipumo1"
 *   8   object length, u64
 *   16  SHA-256 of the object
 *   48  8 zero bytes
 *   56  XXH3-64 of the preceding 56 bytes
 *
 * A published store is served by a web server. Its files are world-readable and have no
 * trailer, so HEAD and GET must read the whole file to compute its digest. */
#ifndef QUIPU_MEDIA_STORE_STORE_FS_H
#define QUIPU_MEDIA_STORE_STORE_FS_H

#include "media/store/io_workers.h"
#include "media/store/store.h"

#define STORE_FS_TRAILER_LEN 64

/* Creates a store in the directory of `workers`, which it borrows. */
struct media_store *store_fs_new(struct io_workers *workers);

/* Creates a published store. Call io_workers_publish_dir() first. */
struct media_store *store_fs_new_published(struct io_workers *workers);

/* Encodes a trailer. */
void store_fs_encode_trailer(uint8_t trailer[STORE_FS_TRAILER_LEN], uint64_t size,
			     const uint8_t digest[32]);

/* Decodes a trailer. Returns false if it is invalid. */
bool store_fs_decode_trailer(const uint8_t trailer[STORE_FS_TRAILER_LEN], uint64_t *size,
			     uint8_t digest[32]);

#endif
