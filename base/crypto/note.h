/* Signed checkpoints in the C2SP formats (c2sp.org/signed-note, tlog-checkpoint and
 * tlog-cosignature). Key transparency and the message log both use them.
 *
 * A checkpoint is a text of three or more lines, an empty line, and one line per signature:
 *
 *   example.org/log                                  the origin, which names the log
 *   20852163                                         the size of the Merkle tree
 *   CsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=     its root hash
 *                                                    (optional extension lines come before this)
 *   — example.org/log Az3grlgtzPICa5OS8npVmf1M...    key name, then key ID and signature
 *
 * The functions keep no state and are thread-safe. */
#ifndef QUIPU_BASE_CRYPTO_NOTE_H
#define QUIPU_BASE_CRYPTO_NOTE_H

#include "base/cursor.h"
#include "base/crypto/sign.h"
#include "base/crypto/tlog.h"
#include "base/err.h"

#define NOTE_MAX 16384	  /* Bytes in a note, including its signatures. */
#define NOTE_NAME_MAX 200 /* Bytes in an origin or key name, including the NUL. */

enum note_key_type {
	NOTE_ED25519 = 1,     /* Signs the text. */
	NOTE_COSIGNATURE = 4, /* Signs a timestamp and the text (cosignature/v1). */
};

struct note_key {
	char name[NOTE_NAME_MAX];
	enum note_key_type type;
	uint8_t public[SIGN_PUBLIC_LEN];
};

/* Appends the verifier key, NAME+ID+BASE64, as other C2SP tools expect it. */
void note_key_put(struct buf *out, const struct note_key *key);
/* Parses a verifier key and checks its ID. Returns 0 or ERR_FORMAT. */
int note_key_parse(struct note_key *key, const char *s, size_t n, struct err *e);

/* A parsed checkpoint. The cursors point into the input. */
struct note {
	char origin[NOTE_NAME_MAX];
	uint64_t size; /* At most TLOG_SIZE_MAX. */
	tlog_hash root;
	struct cursor text;	  /* All signed lines, with the last newline. */
	struct cursor extensions; /* The lines of `text` after the root hash. */
	struct cursor signatures; /* The lines after the empty line; there may be none. */
};

/* Appends the first three lines of a checkpoint. The caller may append extension lines, and
 * must then append an empty line. */
void note_put_text(struct buf *out, const char *origin, uint64_t size, const tlog_hash root);

/* Parses a checkpoint without verifying any signature. Returns 0 or ERR_FORMAT. */
int note_parse(struct note *note, const void *p, size_t n, struct err *e);

/* Appends the signature line of `text` to `out`, which must not contain `text`. `key` gives the
 * name and type, and `secret` must match it. time_s is Unix time, used by NOTE_COSIGNATURE. */
void note_sign(struct buf *out, struct cursor text, const struct note_key *key,
	       const struct sign_key *secret, uint64_t time_s);

/* Verifies the signature of `key`, ignoring all others. Sets *time_s, if not NULL, to the time
 * of a cosignature. Returns 0, ERR_NOT_FOUND if `key` has not signed, or ERR_SIGNATURE. */
int note_verify(const struct note *note, const struct note_key *key, uint64_t *time_s);
/* The two steps of note_verify(), for a signature that travels without its note. */
bool note_find_signature(const struct note *note, const struct note_key *key, uint64_t *time_s,
			 uint8_t signature[SIGN_LEN]);
bool note_signature_valid(struct cursor text, const struct note_key *key, uint64_t time_s,
			  const uint8_t signature[SIGN_LEN]);

/* Helpers for parsing lines. Each consumes its token, or sets in->bad. */

/* Returns the next line without its newline. */
struct cursor note_get_line(struct cursor *in);
/* Consumes `literal` and returns true if it is next. Does not set in->bad. */
bool note_skip(struct cursor *in, const char *literal);
/* Reads a decimal number of at most `max`, without leading zeros. */
uint64_t note_get_number(struct cursor *in, uint64_t max);
/* Reads n bytes as lowercase hex digits. */
void note_get_hex(struct cursor *in, uint8_t *out, size_t n);
/* Reads the rest of `in` as the padded base64 of exactly n bytes. */
void note_get_base64(struct cursor *in, void *out, size_t n);

#endif
