/* The device store as one append-only log file, which also serves as the message history.
 *
 * The file is compacted on opening if most of it is obsolete, and on opening or closing if it
 * contains erased messages (store_file_compact.c).
 *
 * Header, 64 bytes:
 *    0  magic "quipudev"
 *    8  version u32 = 3; versions 1 and 2 have fewer operations and are upgraded on opening
 *   12  header size u32 = 64
 *   16  account u64
 *   24  device u32, then 4 zero bytes
 *   32  creation time u64, in Unix ms, then 16 zero bytes
 *   56  XXH3-64 of bytes 0 to 55
 *
 * Records, aligned to 8 bytes:
 *    0  magic "Qrec"
 *    4  payload length u32, from 1 to STORE_OP_MAX
 *    8  durable u64: the synced size of the file when this record was written
 *   16  XXH3-64 of the record's offset (u64), bytes 0 to 15 and the payload
 *   24  payload (store_state.h), or the single byte 5 as a close marker
 *
 * Recovery stops at the first invalid record, at offset X. If a later valid record has durable
 * > X, then X had been synced and is corrupt: opening fails with ERR_CORRUPT and leaves the
 * file unchanged. Otherwise X is a torn write, and the file is truncated there and synced. The
 * close marker extends this detection to the last records. The checksum includes the offset in
 * order to reject misplaced records. */
#ifndef QUIPU_CLIENT_STORE_STORE_FILE_H
#define QUIPU_CLIENT_STORE_STORE_FILE_H

#include "client/store/store_state.h"

#define STORE_FILE_VERSION 3u
#define STORE_FILE_HEADER 64u
#define STORE_FILE_RECORD 24u
#define STORE_FILE_DEAD_MIN (1u << 20)	  /* obsolete bytes that justify compaction */
#define STORE_FILE_PENDING_MAX (1u << 20) /* size of the write buffer */

struct store_file;

/* Opens or creates the file (mode 0600) and locks it. Returns ERR_LOCKED if another process
 * holds the lock, ERR_VERSION for a newer format, ERR_INVALID if the file belongs to another
 * device, ERR_CORRUPT, ERR_FORMAT or an I/O error. */
int store_file_open(struct store_file **out, const char *path, uint64_t account, uint32_t device,
		    struct err *e);
struct client_store *store_file_store(struct store_file *f);

/* Returns the number of torn bytes that were truncated on opening. */
uint64_t store_file_truncated_bytes(const struct store_file *f);

/* Compacts the file if it contains erased messages. Long-running programs should call this
 * periodically, outside a transaction. */
int store_file_purge_erased(struct store_file *f, struct err *e);

/* Syncs, purges erased messages and writes the close marker. Frees `f` even on error. */
int store_file_close(struct store_file *f, struct err *e);

/* Passes every operation in a file to `op`, without locking or modifying the file. Stops at a
 * torn write or when `op` returns false. */
int store_file_scan(const char *path, bool (*op)(void *arg, const struct store_op *op), void *arg,
		    struct err *e);

/* Like store_file_scan(), but for bytes in memory. Sets *end to the end of the valid prefix.
 * Returns 0, ERR_CORRUPT, ERR_VERSION, or ERR_FORMAT if the header is missing. */
int store_file_parse(const uint8_t *p, size_t n, uint64_t *account, uint32_t *device,
		     bool (*op)(void *arg, const struct store_op *op), void *arg, size_t *end,
		     struct err *e);

#endif
