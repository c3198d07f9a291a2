/* Encodes and verifies the entries, signed tree heads and proofs of the key transparency log. */
#include "base/proto/keylog.h"
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/slot.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define ORIGIN_MAX 80
#define COSIGNATURE_TYPE 4 /* The signature type defined by C2SP tlog-cosignature. */

/* ---- Entries ----------------------------------------------------------------------------- */

void keylog_entry_put(uint8_t out[KEYLOG_ENTRY_LEN], const struct keylog_entry *e)
{
	memcpy(out, e->path, 32);
	put_be32(out + 32, e->epoch);
	put_be64(out + 36, e->time_ms);
	put_be64(out + 44, e->previous);
	memcpy(out + 52, e->list, 32);
	memcpy(out + 84, e->map, 32);
}

void keylog_entry_get(struct keylog_entry *e, const uint8_t in[KEYLOG_ENTRY_LEN])
{
	memcpy(e->path, in, 32);
	e->epoch = get_be32(in + 32);
	e->time_ms = get_be64(in + 36);
	e->previous = get_be64(in + 44);
	memcpy(e->list, in + 52, 32);
	memcpy(e->map, in + 84, 32);
}

/* Clients enforce this mapping, which uses the initial assignment of hash slots to shards
 * (base/slot.h). Moving a slot to another shard would therefore require separating the key logs
 * from the shards. */
uint32_t keylog_shard(uint64_t account, uint32_t shards)
{
	return slot_initial_shard(slot_of_key(account), shards);
}

/* ---- Signed tree heads ------------------------------------------------------------------- */

void keylog_empty_root(tlog_hash out)
{
	sha256("", 0, out);
}

static int format_origin(char out[ORIGIN_MAX], const struct keylog_head *h)
{
	char cluster[33];

	return snprintf(out, ORIGIN_MAX, "quipu/%s/keys/%u-of-%u",
			hex_encode(cluster, h->cluster, 16), h->shard, h->shards);
}

static void key_id(uint8_t id[SHA256_LEN], const char *name, const uint8_t *public)
{
	static const uint8_t type[] = { '\n', COSIGNATURE_TYPE };
	const struct hash_part parts[] = { { name, strlen(name) },
					   { type, sizeof type },
					   { public, SIGN_PUBLIC_LEN } };

	sha256_parts(parts, 3, id);
}

/* Builds the message that a cosignature covers: a timestamp followed by the checkpoint text. */
static void build_signed_text(struct buf *b, uint64_t time_s, const void *text, size_t n)
{
	buf_init(b);
	buf_printf(b, "cosignature/v1\ntime %" PRIu64 "\n", time_s);
	buf_put(b, text, n);
}

void keylog_head_sign(struct buf *out, const struct keylog_head *h, const struct sign_key *k)
{
	char origin[ORIGIN_MAX];
	struct buf text = BUF_INIT, b;
	uint8_t id[SHA256_LEN], sig[4 + 8 + SIGN_LEN];

	format_origin(origin, h);
	buf_printf(&text, "%s\n%" PRIu64 "\n", origin, h->size);
	base64_put(&text, h->root, sizeof h->root);
	buf_u8(&text, '\n');
	key_id(id, origin, k->public);
	memcpy(sig, id, 4);
	put_be64(sig + 4, h->time_s);
	build_signed_text(&b, h->time_s, text.data, text.len);
	sign_text(sig + 12, b.data, b.len, k);
	buf_put(out, text.data, text.len);
	buf_printf(out, "\n\xe2\x80\x94 %s ", origin);
	base64_put(out, sig, sizeof sig);
	buf_u8(out, '\n');
	buf_release(&text);
	buf_release(&b);
}

/* Reads the next line, excluding its newline. Returns false if no complete line remains. */
static bool read_line(struct cursor *c, const char **s, size_t *n)
{
	const uint8_t *end = memchr(c->p, '\n', cursor_left(c));

	if (!cursor_left(c) || !end)
		return false;
	*s = (const char *)c->p;
	*n = (size_t)(end - c->p);
	c->p = end + 1;
	return true;
}

static bool parse_number(const char **s, const char *end, uint64_t max, uint64_t *v)
{
	const char *p = *s;

	for (*v = 0; p < end && *p >= '0' && *p <= '9'; p++) {
		if (*v > (max - (uint64_t)(*p - '0')) / 10)
			return false;
		*v = *v * 10 + (uint64_t)(*p - '0');
	}
	if (p == *s || (**s == '0' && p - *s > 1))
		return false;
	*s = p;
	return true;
}

static bool skip_literal(const char **s, const char *end, const char *w)
{
	size_t n = strlen(w);

	if ((size_t)(end - *s) < n || memcmp(*s, w, n))
		return false;
	*s += n;
	return true;
}

static bool parse_origin(struct keylog_head *h, const char *s, const char *end)
{
	uint64_t shard, shards;
	unsigned i;

	if (!skip_literal(&s, end, "quipu/") || end - s < 32)
		return false;
	for (i = 0; i < 32; i++, s++) {
		unsigned v = *s >= '0' && *s <= '9' ? (unsigned)(*s - '0') :
			     *s >= 'a' && *s <= 'f' ? (unsigned)(*s - 'a' + 10) :
						      16;

		if (v == 16)
			return false;
		h->cluster[i / 2] = (uint8_t)(h->cluster[i / 2] << 4 | v);
	}
	if (!skip_literal(&s, end, "/keys/") || !parse_number(&s, end, KEYLOG_SHARDS_MAX, &shard) ||
	    !skip_literal(&s, end, "-of-") || !parse_number(&s, end, KEYLOG_SHARDS_MAX, &shards) ||
	    s != end || shard >= shards)
		return false;
	h->shard = (uint32_t)shard;
	h->shards = (uint32_t)shards;
	return true;
}

/* Decodes padded base64 that must contain exactly n bytes. */
static bool decode_base64(const char *s, size_t len, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool valid = base64_get(&b, s, len) && b.len == n;

	if (valid)
		memcpy(out, b.data, n);
	buf_release(&b);
	return valid;
}

/* Finds and verifies the signature by `key`. Other signatures, such as those of witnesses, are
 * ignored. */
static bool verify_cosignature(struct keylog_head *h, struct cursor *c, const char *text,
			       size_t text_len, const char *origin, const uint8_t *key)
{
	uint8_t id[SHA256_LEN], sig[4 + 8 + SIGN_LEN];
	const char *s, *end;
	struct buf b;
	size_t n;
	bool valid;

	key_id(id, origin, key);
	while (read_line(c, &s, &n)) {
		end = s + n;
		if (!skip_literal(&s, end, "\xe2\x80\x94 ") || !skip_literal(&s, end, origin) ||
		    !skip_literal(&s, end, " ") ||
		    !decode_base64(s, (size_t)(end - s), sig, sizeof sig) || memcmp(sig, id, 4))
			continue;
		h->time_s = get_be64(sig + 4);
		build_signed_text(&b, h->time_s, text, text_len);
		valid = sign_verify_text(sig + 12, b.data, b.len, key);
		buf_release(&b);
		return valid;
	}
	return false;
}

int keylog_head_verify(struct keylog_head *h, const void *p, size_t n,
		       const uint8_t key[SIGN_PUBLIC_LEN], struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const char *text = p, *s, *end;
	char origin[ORIGIN_MAX];
	size_t len, text_len;

	memset(h, 0, sizeof *h);
	if (n > KEYLOG_HEAD_MAX || !read_line(&c, &s, &len) || len >= ORIGIN_MAX ||
	    !parse_origin(h, s, s + len))
		return err_set(e, ERR_FORMAT,
			       "invalid key log tree head: too large or malformed origin line");
	memcpy(origin, s, len);
	origin[len] = 0;
	if (!read_line(&c, &s, &len))
		return err_set(e, ERR_FORMAT,
			       "invalid key log tree head: the tree size is missing");
	end = s + len;
	if (!parse_number(&s, end, TLOG_SIZE_MAX, &h->size) || s != end)
		return err_set(e, ERR_FORMAT, "invalid key log tree head: malformed tree size");
	if (!read_line(&c, &s, &len) || !decode_base64(s, len, h->root, sizeof h->root))
		return err_set(e, ERR_FORMAT, "invalid key log tree head: malformed root hash");
	text_len = (size_t)((const char *)c.p - text);
	if (!read_line(&c, &s, &len) || len)
		return err_set(e, ERR_FORMAT,
			       "invalid key log tree head: expected an empty line after the root "
			       "hash");
	if (!verify_cosignature(h, &c, text, text_len, origin, key))
		return err_set(e, ERR_SIGNATURE,
			       "the key log tree head is not signed by the known key");
	return 0;
}

/* ---- Proofs ------------------------------------------------------------------------------ */

static void hashes_put(struct buf *out, const tlog_hash *h, unsigned n)
{
	buf_u8(out, (uint8_t)n);
	if (n)
		buf_put(out, h, n * sizeof *h);
}

static const tlog_hash *hashes_get(struct cursor *c, unsigned max, unsigned *n)
{
	*n = cursor_u8(c);
	if (*n > max)
		c->bad = true;
	return (const tlog_hash *)(const void *)cursor_bytes(c, *n * sizeof(tlog_hash));
}

void keylog_consistency_put(struct buf *out, const struct keylog_proof *p)
{
	sign_u64(out, p->size);
	buf_put(out, p->root, SHA256_LEN);
	sign_u64(out, p->from);
	hashes_put(out, p->consistency, p->n_consistency);
}

void keylog_proof_put(struct buf *out, const struct keylog_proof *p)
{
	keylog_consistency_put(out, p);
	if (!p->size)
		return;
	buf_put(out, p->entry, KEYLOG_ENTRY_LEN);
	hashes_put(out, p->inclusion, p->n_inclusion);
	hashes_put(out, p->map.siblings, p->map.n);
	buf_u8(out, p->map.has_leaf);
	if (!p->map.has_leaf)
		return;
	buf_put(out, p->map.leaf.path, SHA256_LEN);
	sign_u64(out, p->map.leaf.index);
	sign_u32(out, p->map.leaf.epoch);
	buf_put(out, p->map.leaf.list, SHA256_LEN);
}

static void leaf_get(struct cursor *c, struct keymap_leaf *l)
{
	const uint8_t *p = cursor_bytes(c, SHA256_LEN + 12 + SHA256_LEN);

	if (!p)
		return;
	memcpy(l->path, p, SHA256_LEN);
	l->index = get_be64(p + 32);
	l->epoch = get_be32(p + 40);
	memcpy(l->list, p + 44, SHA256_LEN);
	if (!l->epoch)
		c->bad = true;
}

static void consistency_get(struct cursor *c, struct keylog_proof *p)
{
	const uint8_t *head = cursor_bytes(c, 8 + SHA256_LEN + 8);

	memset(p, 0, sizeof *p);
	if (!head)
		return;
	p->size = get_be64(head);
	p->root = head + 8;
	p->from = get_be64(head + 8 + SHA256_LEN);
	p->consistency = hashes_get(c, TLOG_PROOF_MAX, &p->n_consistency);
}

int keylog_consistency_get(struct keylog_proof *p, const void *in, size_t n, struct err *e)
{
	struct cursor c = cursor_of(in, n);

	consistency_get(&c, p);
	if (!cursor_done(&c))
		return err_set(e, ERR_FORMAT, "malformed key log consistency proof");
	return 0;
}

int keylog_proof_get(struct keylog_proof *p, const void *in, size_t n, struct err *e)
{
	struct cursor c = cursor_of(in, n);
	uint8_t kind = 0;

	consistency_get(&c, p);
	if (p->size) {
		p->entry = cursor_bytes(&c, KEYLOG_ENTRY_LEN);
		p->inclusion = hashes_get(&c, TLOG_PROOF_MAX, &p->n_inclusion);
		p->map.siblings = hashes_get(&c, KEYMAP_DEPTH_MAX, &p->map.n);
		kind = cursor_u8(&c);
	}
	if (kind == 1)
		leaf_get(&c, &p->map.leaf);
	p->map.has_leaf = kind == 1;
	if (!cursor_done(&c) || kind > 1)
		return err_set(e, ERR_FORMAT, "malformed key log proof");
	return 0;
}

static int reject_proof(struct err *e, const char *reason)
{
	return err_set(e, ERR_SIGNATURE, "%s", reason);
}

static int check_log_identity(const struct keylog_head *head, const struct keylog_head *known,
			      uint64_t account, struct err *e)
{
	if (known && (memcmp(head->cluster, known->cluster, sizeof head->cluster) ||
		      head->shards != known->shards))
		return reject_proof(e, "the server returned the key log of another cluster");
	if (!head->shards || head->shard != keylog_shard(account, head->shards))
		return reject_proof(
			e, "the server returned the key log of the wrong shard for this account");
	return 0;
}

int keylog_proof_verify(const struct keylog_proof *p, const struct keylog_head *head,
			const struct keylog_head *known, uint64_t account, struct keymap_leaf *out,
			struct err *e)
{
	uint64_t from = known ? known->size : 0;
	uint8_t path[SHA256_LEN];
	struct keylog_entry newest;
	tlog_hash leaf;

	memset(out, 0, sizeof *out);
	if (check_log_identity(head, known, account, e))
		return ERR_SIGNATURE;
	if (p->size != head->size || memcmp(p->root, head->root, sizeof head->root))
		return reject_proof(e, "the key log proof does not match the signed tree head");
	if (head->size < from)
		return reject_proof(e, "the key log is shorter than at the last verification");
	if (p->from != from ||
	    !tlog_verify_consistency(from, known ? known->root : head->root, head->size, head->root,
				     p->consistency, p->n_consistency))
		return reject_proof(
			e, "the key log is inconsistent with the previously verified tree head");
	if (!head->size)
		return 0;
	tlog_leaf(p->entry, KEYLOG_ENTRY_LEN, leaf);
	if (!tlog_verify_inclusion(leaf, head->size - 1, head->size, head->root, p->inclusion,
				   p->n_inclusion))
		return reject_proof(e,
				    "the inclusion proof for the newest key log entry is invalid");
	keylog_entry_get(&newest, p->entry);
	keymap_path(account, path);
	switch (keymap_verify(&p->map, path, newest.map)) {
	case KEYMAP_PRESENT:
		*out = p->map.leaf;
		return 0;
	case KEYMAP_ABSENT:
		return 0;
	case KEYMAP_INVALID:
		break;
	}
	return reject_proof(e, "the key log's map proof for this account is invalid");
}
