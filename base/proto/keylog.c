/* Encodes the labels and signed tree heads of the key transparency log (keylog.h). */
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/proto/keylog.h"

#include <stdio.h>
#include <string.h>

static_assert(sizeof(struct keylog_entry) == KEYLOG_ENTRY_LEN, "an entry has no padding");

/* ---- Labels ------------------------------------------------------------------------------ */

static const struct {
	const char *prefix;
	unsigned id_len;
} kinds[] = {
	[KEYLOG_ACCOUNT] = { "account:", 8 },
	[KEYLOG_NUMBER] = { "number:", 16 },
	[KEYLOG_OPRF_KEY] = { "oprf-key", 0 },
};

struct keylog_label keylog_account_label(uint64_t account)
{
	struct keylog_label label = { .kind = KEYLOG_ACCOUNT };

	put_be64(label.id, account);
	return label;
}

struct keylog_label keylog_number_label(const uint8_t tag[16])
{
	struct keylog_label label = { .kind = KEYLOG_NUMBER };

	memcpy(label.id, tag, sizeof label.id);
	return label;
}

uint64_t keylog_label_account(const struct keylog_label *label)
{
	return label->kind == KEYLOG_ACCOUNT ? get_be64(label->id) : 0;
}

char *keylog_label_text(const struct keylog_label *label, char out[KEYLOG_LABEL_SIZE])
{
	size_t n = strlen(kinds[label->kind].prefix);

	hex_encode(mempcpy(out, kinds[label->kind].prefix, n), label->id,
		   kinds[label->kind].id_len);
	return out;
}

bool keylog_label_parse(struct keylog_label *label, const char *text)
{
	for (unsigned kind = KEYLOG_ACCOUNT; kind <= KEYLOG_OPRF_KEY; kind++) {
		size_t n = strlen(kinds[kind].prefix);

		*label = (struct keylog_label){ .kind = (uint8_t)kind };
		if (strncmp(text, kinds[kind].prefix, n) == 0)
			return hex_decode(label->id, kinds[kind].id_len, text + n) &&
			       (kind != KEYLOG_ACCOUNT || keylog_label_account(label));
	}
	return false;
}

void keylog_label_path(const struct keylog_label *label, uint8_t path[SHA256_LEN])
{
	static const char domain[] = "quipu/1 map"; /* The terminating NUL is hashed too. */
	char text[KEYLOG_LABEL_SIZE];
	const struct hash_part parts[] = { { domain, sizeof domain },
					   { text, strlen(keylog_label_text(label, text)) } };

	sha256_parts(parts, 2, path);
}

/* ---- Signed tree heads ------------------------------------------------------------------- */

void keylog_empty_root(tlog_hash out)
{
	sha256("", 0, out);
}

struct note_key keylog_key(const struct keylog_head *h, enum note_key_type type,
			   const uint8_t public[SIGN_PUBLIC_LEN])
{
	struct note_key key = { .type = type };
	char cluster[33];

	snprintf(key.name, sizeof key.name, "quipu/%s/keys/%u", hex_encode(cluster, h->cluster, 16),
		 h->epoch);
	memcpy(key.public, public, SIGN_PUBLIC_LEN);
	return key;
}

void keylog_head_sign(struct buf *out, const struct keylog_head *h, enum note_key_type type,
		      const struct sign_key *k)
{
	struct note_key key = keylog_key(h, type, k->public);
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
	h->epoch = (uint32_t)note_get_number(&in, UINT32_MAX);
	return cursor_done(&in);
}

int keylog_head_read(struct keylog_head *h, const struct note *note,
		     const uint8_t key[SIGN_PUBLIC_LEN], struct err *e)
{
	struct note_key signer;

	*h = (struct keylog_head){ .size = note->size };
	if (!parse_origin(h, note->origin) || h->size > KEYLOG_SIZE_MAX ||
	    cursor_left(&note->extensions))
		return err_set(e, ERR_FORMAT, "the tree head is not from a key log");
	memcpy(h->root, note->root, sizeof h->root);
	signer = keylog_key(h, NOTE_COSIGNATURE, key);
	if (!note_find_signature(note, &signer, &h->time_s, h->signature) ||
	    !keylog_head_is_signed(h, key))
		return err_set(e, ERR_SIGNATURE,
			       "the key log tree head is not signed by the known key");
	return 0;
}

bool keylog_head_is_signed(const struct keylog_head *h, const uint8_t key[SIGN_PUBLIC_LEN])
{
	struct note_key signer = keylog_key(h, NOTE_COSIGNATURE, key);
	struct buf text = BUF_INIT;
	bool valid;

	note_put_text(&text, signer.name, h->size, h->root);
	valid = note_signature_valid(cursor_of(text.data, text.len), &signer, h->time_s,
				     h->signature);
	buf_release(&text);
	return valid;
}

#define NONCE_STATEMENT_LEN (8 + 8 + SHA256_LEN)

static const uint8_t *nonce_statement(uint8_t out[NONCE_STATEMENT_LEN], const struct keylog_head *h,
				      uint64_t nonce)
{
	put_be64(out, nonce);
	put_be64(out + 8, h->size);
	memcpy(out + 16, h->root, SHA256_LEN);
	return out;
}

void keylog_sign_nonce(uint8_t signature[SIGN_LEN], const struct keylog_head *h, uint64_t nonce,
		       const struct sign_key *k)
{
	uint8_t body[NONCE_STATEMENT_LEN];

	sign_message(signature, SIGN_KEY_LOG, nonce_statement(body, h, nonce), sizeof body, k);
}

bool keylog_verify_nonce(const uint8_t signature[SIGN_LEN], const struct keylog_head *h,
			 uint64_t nonce, const uint8_t key[SIGN_PUBLIC_LEN])
{
	uint8_t body[NONCE_STATEMENT_LEN];

	return sign_verify(signature, SIGN_KEY_LOG, nonce_statement(body, h, nonce), sizeof body,
			   key);
}

void keylog_gossip_put(uint8_t out[KEYLOG_GOSSIP_LEN], const struct keylog_head *h)
{
	put_be32(out, h->epoch);
	put_be64(out + 4, h->size);
	memcpy(out + 12, h->root, SHA256_LEN);
	put_be64(out + 44, h->time_s);
	memcpy(out + 52, h->signature, SIGN_LEN);
}

void keylog_gossip_get(struct keylog_head *h, const uint8_t in[KEYLOG_GOSSIP_LEN])
{
	h->epoch = get_be32(in);
	h->size = get_be64(in + 4);
	memcpy(h->root, in + 12, SHA256_LEN);
	h->time_s = get_be64(in + 44);
	memcpy(h->signature, in + 52, SIGN_LEN);
}
