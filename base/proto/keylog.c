/* Encodes and verifies the entries, signed tree heads and proofs of the key transparency log. */
#include "base/cluster/slot.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/crypto/note.h"
#include "base/proto/keylog.h"

#include <stdio.h>
#include <string.h>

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
 * (base/cluster/slot.h). Moving a slot to another shard would therefore require separating the key
 * logs from the shards. */
uint32_t keylog_shard(uint64_t account, uint32_t shards)
{
	return slot_initial_shard(slot_of_key(account), shards);
}

/* ---- Signed tree heads ------------------------------------------------------------------- */

void keylog_empty_root(tlog_hash out)
{
	sha256("", 0, out);
}

static struct note_key head_key(const struct keylog_head *h, const uint8_t public[SIGN_PUBLIC_LEN])
{
	struct note_key key = { .type = NOTE_COSIGNATURE };
	char cluster[33];

	snprintf(key.name, sizeof key.name, "quipu/%s/keys/%u-of-%u",
		 hex_encode(cluster, h->cluster, 16), h->shard, h->shards);
	memcpy(key.public, public, SIGN_PUBLIC_LEN);
	return key;
}

void keylog_head_sign(struct buf *out, const struct keylog_head *h, const struct sign_key *k)
{
	struct note_key key = head_key(h, k->public);
	struct buf text = BUF_INIT;

	note_put_text(&text, key.name, h->size, h->root);
	buf_put(out, text.data, text.len);
	buf_u8(out, '\n');
	note_sign(out, cursor_of(text.data, text.len), &key, k, h->time_s);
	buf_release(&text);
}

static bool parse_origin(struct keylog_head *h, const char *origin)
{
	struct cursor in = cursor_of(origin, strlen(origin));

	in.bad |= !note_skip(&in, "quipu/");
	note_get_hex(&in, h->cluster, 16);
	in.bad |= !note_skip(&in, "/keys/");
	h->shard = (uint32_t)note_get_number(&in, KEYLOG_SHARDS_MAX);
	in.bad |= !note_skip(&in, "-of-");
	h->shards = (uint32_t)note_get_number(&in, KEYLOG_SHARDS_MAX);
	return cursor_done(&in) && h->shard < h->shards;
}

int keylog_head_verify(struct keylog_head *h, const void *p, size_t n,
		       const uint8_t key[SIGN_PUBLIC_LEN], struct err *e)
{
	struct note_key signer;
	struct note note;

	memset(h, 0, sizeof *h);
	if (note_parse(&note, p, n, e)) {
		err_wrap(e, "invalid key log tree head");
		return ERR_FORMAT;
	}
	if (n > KEYLOG_HEAD_MAX || !parse_origin(h, note.origin) || cursor_left(&note.extensions))
		return err_set(e, ERR_FORMAT,
			       "invalid key log tree head: too large, or not from a key log");
	h->size = note.size;
	memcpy(h->root, note.root, sizeof h->root);
	signer = head_key(h, key);
	if (note_verify(&note, &signer, &h->time_s))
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
