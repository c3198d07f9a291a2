/* The store of media (store.h) that is a folder: objects/ab/NAME of io_workers.h.
 *
 * An object's file is its bytes, then 64 more that say what they are:
 *	0   magic "quipumo1"
 *	8   length of the object u64
 *	16  SHA-256 of it, 32
 *	48  zeros, 8
 *	56  XXH3-64 of the 56 before
 *
 * A published folder is for a web server: a file is its object's bytes and nothing else,
 * and everybody may read it.  There HEAD and GET read all of it for its digest. */
#ifndef QUIPU_MEDIA_STORE_STORE_FS_H
#define QUIPU_MEDIA_STORE_STORE_FS_H

#include "media/store/io_workers.h"
#include "media/store/store.h"

#define FOLDER_TAIL 64

/* Borrows the lanes until it is closed. */
struct media_store *folder_store(struct lanes *l);
/* The same; the lanes are published (lanes_publish). */
struct media_store *folder_published(struct lanes *l);

void folder_tail_put(uint8_t tail[FOLDER_TAIL], uint64_t size, const uint8_t digest[32]);
/* false: it is none. */
bool folder_tail_get(const uint8_t tail[FOLDER_TAIL], uint64_t *size, uint8_t digest[32]);

#endif
