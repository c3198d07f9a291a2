/* Encodes and verifies signed cuts. */
#include "services/audit/cut.h"
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct note_key signing_key(const struct audit_cut *cut, const uint8_t *public)
{
	struct note_key key = { .type = NOTE_ED25519 };
	char cluster[33];

	snprintf(key.name, sizeof key.name, "quipu/%s/cut/%u",
		 hex_encode(cluster, cut->cluster, 16), cut->epoch);
	memcpy(key.public, public, SIGN_PUBLIC_LEN);
	return key;
}

void audit_cut_put(struct buf *out, const struct audit_cut *cut, const struct sign_key *log_key)
{
	struct note_key key = signing_key(cut, log_key->public);
	struct buf text = BUF_INIT;
	size_t start = out->len;
	tlog_hash hash;

	for (uint32_t i = 0; i < cut->n_shards; i++) {
		buf_printf(out, "%" PRIu64 " ", cut->shards[i].size);
		base64_put(out, cut->shards[i].root, SHA256_LEN);
		buf_u8(out, '\n');
	}
	sha256(out->data + start, out->len - start, hash);
	note_put_text(&text, key.name, cut->n_shards, hash);
	buf_printf(&text, "time %" PRIu64 "\n", cut->time_s);
	buf_u8(out, '\n');
	buf_put(out, text.data, text.len);
	buf_u8(out, '\n');
	note_sign(out, cursor_of(text.data, text.len), &key, log_key, 0);
	buf_release(&text);
}

static bool parse_statement(struct audit_cut *cut, const struct note *note)
{
	struct cursor origin = cursor_of(note->origin, strlen(note->origin));
	struct cursor time = note->extensions;

	origin.bad |= !note_skip(&origin, "quipu/");
	note_get_hex(&origin, cut->cluster, 16);
	origin.bad |= !note_skip(&origin, "/cut/");
	cut->epoch = (uint32_t)note_get_number(&origin, UINT32_MAX);
	time.bad |= !note_skip(&time, "time ");
	cut->time_s = note_get_number(&time, TLOG_SIZE_MAX);
	return note_skip(&time, "\n") && cursor_done(&time) && cursor_done(&origin) && note->size &&
	       note->size <= MSGLOG_SHARDS_MAX;
}

static bool parse_shards(struct audit_cut *cut, const struct note *note, struct cursor in)
{
	tlog_hash hash;

	sha256(in.p, cursor_left(&in), hash);
	cut->n_shards = (uint32_t)note->size;
	cut->shards = xcalloc(cut->n_shards, sizeof *cut->shards);
	for (uint32_t i = 0; !in.bad && i < cut->n_shards; i++) {
		struct cursor line = note_get_line(&in);

		cut->shards[i].size = note_get_number(&line, TLOG_SIZE_MAX);
		line.bad |= !note_skip(&line, " ");
		note_get_base64(&line, cut->shards[i].root, SHA256_LEN);
		in.bad |= line.bad;
	}
	return cursor_done(&in) && !memcmp(hash, note->root, sizeof hash);
}

int audit_cut_parse(struct audit_cut *cut, const void *p, size_t n, const uint8_t *log_key,
		    struct err *e)
{
	const uint8_t *gap = n && n <= AUDIT_CUT_BYTES_MAX ? memmem(p, n, "\n\n", 2) : NULL;
	size_t list_len = gap ? (size_t)(gap + 1 - (const uint8_t *)p) : 0;
	struct note_key key;
	struct note note;

	*cut = (struct audit_cut){ 0 };
	if (!gap || note_parse(&note, gap + 2, n - list_len - 1, NULL) ||
	    !parse_statement(cut, &note) || !parse_shards(cut, &note, cursor_of(p, list_len))) {
		audit_cut_release(cut);
		return err_set(e, ERR_FORMAT, "the signed cut is malformed");
	}
	if (!log_key)
		return 0;
	key = signing_key(cut, log_key);
	if (!note_verify(&note, &key, NULL))
		return 0;
	audit_cut_release(cut);
	return err_set(e, ERR_SIGNATURE, "the cut is not signed by the log key");
}

void audit_cut_release(struct audit_cut *cut)
{
	free(cut->shards);
	*cut = (struct audit_cut){ 0 };
}

bool audit_cut_precedes(const struct audit_cut *cut, const struct audit_cut *other)
{
	if (cut->epoch != other->epoch)
		return cut->epoch < other->epoch;
	for (uint32_t i = 0; i < other->n_shards; i++)
		if (i == cut->n_shards || cut->shards[i].size < other->shards[i].size)
			return true;
	return false;
}
