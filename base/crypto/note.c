/* Encodes, signs and verifies the C2SP checkpoints of the key and message logs. See note.h. */
#include "base/crypto/note.h"
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/codec/utf8.h"

#include <inttypes.h>
#include <string.h>

#define SIGNATURE_PREFIX "\xe2\x80\x94 " /* An em dash and a space. */
#define KEY_ID_LEN 4
#define TIMESTAMP_LEN 8

/* ---- Parsing lines ----------------------------------------------------------------------- */

struct cursor note_get_line(struct cursor *in)
{
	const uint8_t *end = in->bad || !cursor_left(in) ? NULL :
							   memchr(in->p, '\n', cursor_left(in));
	struct cursor line = { in->p, end ? end : in->p, !end };

	if (end)
		in->p = end + 1;
	else
		in->bad = true;
	return line;
}

bool note_skip(struct cursor *in, const char *literal)
{
	size_t n = strlen(literal);

	if (in->bad || cursor_left(in) < n || memcmp(in->p, literal, n))
		return false;
	in->p += n;
	return true;
}

uint64_t note_get_number(struct cursor *in, uint64_t max)
{
	const uint8_t *start = in->p;
	uint64_t v = 0;

	for (; !in->bad && in->p < in->end && *in->p >= '0' && *in->p <= '9'; in->p++) {
		unsigned digit = *in->p - '0';

		in->bad = digit > max || v > (max - digit) / 10;
		v = v * 10 + digit;
	}
	if (in->p == start || (*start == '0' && in->p - start > 1))
		in->bad = true;
	return in->bad ? 0 : v;
}

static unsigned get_hex_digit(struct cursor *in)
{
	uint8_t c = cursor_u8(in);

	if (c >= '0' && c <= '9')
		return c - '0';
	if (c >= 'a' && c <= 'f')
		return c - 'a' + 10;
	in->bad = true;
	return 0;
}

void note_get_hex(struct cursor *in, uint8_t *out, size_t n)
{
	while (n--) {
		unsigned high = get_hex_digit(in);

		*out++ = (uint8_t)(high << 4 | get_hex_digit(in));
	}
}

void note_get_base64(struct cursor *in, void *out, size_t n)
{
	struct buf b = BUF_INIT;

	if (!in->bad && cursor_left(in) == (n + 2) / 3 * 4 &&
	    base64_get(&b, (const char *)in->p, cursor_left(in)) && b.len == n)
		memcpy(out, b.data, n);
	else
		in->bad = true;
	in->p = in->end;
	buf_release(&b);
}

/* Copies the text before `delimiter`, or all text if there is none, and consumes it. */
static void get_name(struct cursor *in, char out[NOTE_NAME_MAX], uint8_t delimiter)
{
	size_t n = 0;

	while (!in->bad && in->p < in->end && *in->p != delimiter) {
		in->bad = n == NOTE_NAME_MAX - 1 || *in->p <= ' ';
		if (!in->bad)
			out[n++] = (char)*in->p++;
	}
	out[n] = 0;
	in->bad |= !n;
}

/* ---- Keys -------------------------------------------------------------------------------- */

static void key_id(uint8_t id[KEY_ID_LEN], const struct note_key *key)
{
	const uint8_t type[] = { '\n', (uint8_t)key->type };
	const struct hash_part parts[] = { { key->name, strlen(key->name) },
					   { type, sizeof type },
					   { key->public, SIGN_PUBLIC_LEN } };
	uint8_t hash[SHA256_LEN];

	sha256_parts(parts, 3, hash);
	memcpy(id, hash, KEY_ID_LEN);
}

void note_key_put(struct buf *out, const struct note_key *key)
{
	uint8_t id[KEY_ID_LEN], typed[1 + SIGN_PUBLIC_LEN] = { (uint8_t)key->type };
	char hex[2 * KEY_ID_LEN + 1];

	key_id(id, key);
	memcpy(typed + 1, key->public, SIGN_PUBLIC_LEN);
	buf_printf(out, "%s+%s+", key->name, hex_encode(hex, id, sizeof id));
	base64_put(out, typed, sizeof typed);
}

int note_key_parse(struct note_key *key, const char *s, size_t n, struct err *e)
{
	uint8_t id[KEY_ID_LEN], expected[KEY_ID_LEN], typed[1 + SIGN_PUBLIC_LEN];
	struct cursor in = cursor_of(s, n);

	get_name(&in, key->name, '+');
	in.bad |= !note_skip(&in, "+");
	note_get_hex(&in, id, sizeof id);
	in.bad |= !note_skip(&in, "+");
	note_get_base64(&in, typed, sizeof typed);
	if (in.bad)
		return err_set(e, ERR_FORMAT, "invalid verifier key: expected NAME+ID+BASE64");
	if (typed[0] != NOTE_ED25519 && typed[0] != NOTE_COSIGNATURE)
		return err_set(e, ERR_FORMAT, "invalid verifier key: type %u is not supported",
			       typed[0]);
	key->type = typed[0];
	memcpy(key->public, typed + 1, SIGN_PUBLIC_LEN);
	key_id(expected, key);
	if (memcmp(id, expected, sizeof id))
		return err_set(e, ERR_FORMAT,
			       "invalid verifier key: the ID does not match the name and key");
	return 0;
}

/* ---- Checkpoints ------------------------------------------------------------------------- */

void note_put_text(struct buf *out, const char *origin, uint64_t size, const tlog_hash root)
{
	buf_printf(out, "%s\n%" PRIu64 "\n", origin, size);
	base64_put(out, root, SHA256_LEN);
	buf_u8(out, '\n');
}

static bool has_control_characters(const uint8_t *p, size_t n)
{
	while (n--)
		if (p[n] < ' ' && p[n] != '\n')
			return true;
	return false;
}

int note_parse(struct note *note, const void *p, size_t n, struct err *e)
{
	struct cursor in = cursor_of(p, n), line;

	memset(note, 0, sizeof *note);
	if (n > NOTE_MAX)
		return err_set(e, ERR_FORMAT, "the note is %zu bytes, the limit is %u", n,
			       NOTE_MAX);
	if (has_control_characters(p, n) || !utf8_valid(p, n))
		return err_set(e, ERR_FORMAT, "the note is not text");
	line = note_get_line(&in);
	get_name(&line, note->origin, '\n');
	if (!cursor_done(&line))
		return err_set(e, ERR_FORMAT, "malformed origin line");
	line = note_get_line(&in);
	note->size = note_get_number(&line, TLOG_SIZE_MAX);
	if (!cursor_done(&line))
		return err_set(e, ERR_FORMAT, "malformed tree size");
	line = note_get_line(&in);
	note_get_base64(&line, note->root, SHA256_LEN);
	if (line.bad)
		return err_set(e, ERR_FORMAT, "malformed root hash");
	note->extensions.p = in.p;
	do
		line = note_get_line(&in);
	while (cursor_left(&line));
	if (in.bad)
		return err_set(e, ERR_FORMAT, "expected an empty line before the signatures");
	note->extensions.end = line.p;
	note->text = (struct cursor){ p, line.p, false };
	note->signatures = in;
	while (cursor_left(&in)) {
		line = note_get_line(&in);
		if (!note_skip(&line, SIGNATURE_PREFIX))
			return err_set(e, ERR_FORMAT, "malformed signature line");
	}
	return 0;
}

/* ---- Signatures -------------------------------------------------------------------------- */

static size_t signature_len(const struct note_key *key)
{
	return KEY_ID_LEN + (key->type == NOTE_COSIGNATURE ? TIMESTAMP_LEN : 0) + SIGN_LEN;
}

static struct buf signed_message(struct cursor text, const struct note_key *key, uint64_t time_s)
{
	struct buf b = BUF_INIT;

	if (key->type == NOTE_COSIGNATURE)
		buf_printf(&b, "cosignature/v1\ntime %" PRIu64 "\n", time_s);
	buf_put(&b, text.p, cursor_left(&text));
	return b;
}

void note_sign(struct buf *out, struct cursor text, const struct note_key *key,
	       const struct sign_key *secret, uint64_t time_s)
{
	struct buf message = signed_message(text, key, time_s);
	uint8_t sig[KEY_ID_LEN + TIMESTAMP_LEN + SIGN_LEN];
	size_t len = signature_len(key);

	key_id(sig, key);
	put_be64(sig + KEY_ID_LEN, time_s); /* NOTE_ED25519 overwrites it */
	sign_text(sig + len - SIGN_LEN, message.data, message.len, secret);
	buf_printf(out, SIGNATURE_PREFIX "%s ", key->name);
	base64_put(out, sig, len);
	buf_u8(out, '\n');
	buf_release(&message);
}

bool note_find_signature(const struct note *note, const struct note_key *key, uint64_t *time_s,
			 uint8_t signature[SIGN_LEN])
{
	uint8_t id[KEY_ID_LEN], sig[KEY_ID_LEN + TIMESTAMP_LEN + SIGN_LEN];
	struct cursor in = note->signatures;
	size_t len = signature_len(key);

	key_id(id, key);
	while (!in.bad && cursor_left(&in)) {
		struct cursor line = note_get_line(&in);

		if (!note_skip(&line, SIGNATURE_PREFIX) || !note_skip(&line, key->name) ||
		    !note_skip(&line, " "))
			continue;
		note_get_base64(&line, sig, len);
		if (line.bad || memcmp(sig, id, sizeof id))
			continue;
		*time_s = key->type == NOTE_COSIGNATURE ? get_be64(sig + KEY_ID_LEN) : 0;
		memcpy(signature, sig + len - SIGN_LEN, SIGN_LEN);
		return true;
	}
	return false;
}

bool note_signature_valid(struct cursor text, const struct note_key *key, uint64_t time_s,
			  const uint8_t signature[SIGN_LEN])
{
	struct buf message = signed_message(text, key, time_s);
	bool valid = sign_verify_text(signature, message.data, message.len, key->public);

	buf_release(&message);
	return valid;
}

int note_verify(const struct note *note, const struct note_key *key, uint64_t *time_s)
{
	uint8_t signature[SIGN_LEN];
	uint64_t signed_s;

	if (!note_find_signature(note, key, &signed_s, signature))
		return ERR_NOT_FOUND;
	if (!note_signature_valid(note->text, key, signed_s, signature))
		return ERR_SIGNATURE;
	if (time_s)
		*time_s = signed_s;
	return 0;
}
