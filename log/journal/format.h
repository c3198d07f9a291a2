/* The on-disk format of the journal (docs/reference/disk-format.md). The prefixes jf_, jb_ and
 * jr_ stand for journal file, batch and record. A batch starts with one summary row per shard,
 * from which recovery can tell which shards a corrupt batch affects.
 *
 * A record header, as offset, size and field. The payload follows, padded to a multiple of 8:
 *    0   4  magic QJR1            4   4  low 32 bits of XXH3-64 of bytes 8..55
 *    8   4  payload length       12   1  type          13  1  zero
 *   14   2  header length        16   8  file sequence number
 *   24   4  shard                28   4  zero          32  8  term
 *   40   8  index                48   8  XXH3-64 of the payload */
#ifndef QUIPU_LOG_JOURNAL_FORMAT_H
#define QUIPU_LOG_JOURNAL_FORMAT_H

#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "log/journal/journal.h"

#define JF_VERSION 1
#define JF_HEADER 20480u
#define JF_HEADER_MAX (SHARDS_MAX * JF_SHARD + JF_BLOCK)
#define JF_BLOCK 4096u
#define JF_SHARD 64u	 /* Size of one shard's state in the file header. */
#define JF_SHARDS_AT 64u /* Offset of the first of them. */
#define JB_HEADER 40u
#define JB_ROW 24u /* Size of a summary row. */
#define JB_RECORDS_MAX 16384u

/* The state of a shard at the start of a file. */
struct jf_shard {
	uint32_t id, generation;
	uint64_t term, vote, last_index, last_term, checkpoint_index, checkpoint_term, zero;
} PACKED;

/* A file header fills whole blocks, and ends with the XXH3-64 of all preceding bytes. It has at
 * least JF_HEADER bytes, so that recovery usually finds the first batch even if it is corrupt. */
struct jf_header {
	uint8_t magic[8]; /* QUIPUJN1 */
	uint32_t version, length;
	uint64_t file_seq;
	uint8_t cluster_id[16];
	uint64_t node_id, first_batch;
	uint32_t n_shards, zero; /* A struct jf_shard follows for each. */
} PACKED;

/* A batch starts at a multiple of JF_BLOCK. Its summary rows and its records follow the header. */
struct jb_header {
	uint8_t magic[4];  /* QJG1 */
	uint32_t checksum; /* The low bits of the XXH3-64 of the remaining fields. */
	uint64_t file_seq, number;
	uint32_t length;
	uint16_t records, rows;
	uint64_t rows_checksum; /* XXH3-64 */
} PACKED;

struct jb_row {
	uint32_t shard, entries;
	uint64_t last_index, last_term;
} PACKED;

/* Rounds n up to a multiple of JF_BLOCK. */
static inline uint64_t jf_round(uint64_t n)
{
	return (n + JF_BLOCK - 1) & ~(uint64_t)(JF_BLOCK - 1);
}

/* Returns the length of a file header that lists n_shards shards. */
uint32_t jf_header_size(uint32_t n_shards);

/* Returns the length of the file header from its first JF_SHARDS_AT bytes. Even for a corrupt
 * header, this is a multiple of JF_BLOCK from JF_HEADER to JF_HEADER_MAX. */
uint32_t jf_header_length(const uint8_t *p);

/* To encode a file header, call jf_put_header(), then jf_put_shard() for each shard, then
 * jf_put_checksum(). */
void jf_put_shard(uint8_t *p, uint32_t id, const struct journal_shard *s);
void jf_put_header(uint8_t *p, const struct jf_header *h);
void jf_put_checksum(uint8_t *p);

/* Decodes jf_header_length() bytes. Returns 0, ERR_FORMAT (no magic, as in an unused file),
 * ERR_CHECKSUM or ERR_VERSION. */
int jf_get_header(struct jf_header *h, const uint8_t *p);

/* Encodes a batch header. The summary rows that follow it must already be written. */
void jb_put(uint8_t *p, const struct jb_header *h);

/* Returns the total length of the batch whose header is at `p`, or 0 if the header is invalid. */
uint32_t jb_length(const uint8_t *p);

/* Decodes a batch header and verifies its summary rows. Returns 0, ERR_FORMAT, or ERR_CHECKSUM,
 * which includes a batch longer than `avail` bytes. */
int jb_get(struct jb_header *h, const uint8_t *p, size_t avail);

/* Encodes a record header. The payload is checksummed but not copied. */
void jr_put(uint8_t *p, uint8_t type, uint64_t file_seq, uint32_t shard, uint64_t term,
	    uint64_t index, const void *payload, uint32_t len);
struct journal_record {
	uint8_t type;
	uint32_t shard, len, total; /* `total` includes the header and padding. */
	uint64_t file_seq, term, index;
	const uint8_t *payload;
};

/* Decodes and verifies a record, which then points into `p`. Returns 0, ERR_FORMAT or
 * ERR_CHECKSUM. */
int jr_get(struct journal_record *r, const uint8_t *p, size_t avail);

#endif
