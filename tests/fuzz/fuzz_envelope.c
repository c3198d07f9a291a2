/* A `key` of a message, as a stranger on the server could change it.  The first byte
 * chooses a letter that Bob could open; the others change it: where (2 bytes), how (1).
 * 0: the bytes are the whole key, its kind first.
 *
 * What opens says what was written: only the fields of a key exchange that has been
 * answered already may be something else. */
#include "base/assert.h"
#include "tests/lib/e2ee_device.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { BOB, ANN, CAT, DAN, PALS };
enum { LETTERS = 4 };

static struct pal pals[PALS];
static struct {
	struct mail mail;
	uint8_t text[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	size_t len;
} letters[LETTERS];

static int try_key(unsigned from, enum e2ee_message_kind kind, const void *key, size_t len,
		   uint8_t *text, size_t *text_len)
{
	struct pal *bob = &pals[BOB];
	struct session_set_update step;
	struct err e;
	int rv = session_set_try_decrypt(&bob->sessions[from], &bob->self, &bob->keyring,
					 &pals[from].peer, kind, key, len, bob->now_ms, text,
					 text_len, &step, &e);

	if (rv == 0)
		session_set_abort(&step);
	return rv;
}

static struct mail write_to(unsigned by, unsigned to)
{
	struct pal *one = &pals[to];
	struct mail m;
	struct err e;

	AZ(pal_write(&pals[by], &one, 1, "text", &m, &e));
	return m;
}

static void pass(unsigned by, unsigned to)
{
	struct mail m = write_to(by, to);
	struct envelope_plaintext o;
	struct err e;

	AZ(pal_read(&pals[to], &pals[by], &m, &o, &e));
	prim_wipe_buf(&o.content);
	mail_release(&m);
}

static void make_world(void)
{
	struct err e;
	unsigned i;

	for (i = 0; i < PALS; i++) {
		pal_init(&pals[i], i, i == CAT ? 1u << SUITE_CLASSIC : SUITES_ALL, 9);
		if (i != BOB)
			AZ(pal_begin(&pals[i], &pals[BOB], &e));
	}
	letters[0].mail = write_to(ANN, BOB);
	letters[1].mail = write_to(CAT, BOB);
	pass(DAN, BOB);
	letters[2].mail = write_to(DAN, BOB); /* a repeated exchange */
	pass(BOB, DAN);
	letters[3].mail = write_to(DAN, BOB); /* a new chain */
	for (i = 0; i < LETTERS; i++) {
		const struct mail *m = &letters[i].mail;

		AZ(try_key(m->from, m->kind, m->key.data, m->key.len, letters[i].text,
			   &letters[i].len));
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t text[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	const struct mail *m;
	struct buf key = BUF_INIT;
	size_t len, i;
	int rv;

	if (pals[BOB].self.device == 0)
		make_world();
	if (size == 0)
		return 0;
	if (data[0] == 0) {
		if (size > 1) /* whatever it says, nobody has the keys */
			AN(try_key(DAN, data[1], data + 2, size - 2, text, &len) < 0);
		return 0;
	}
	m = &letters[data[0] % LETTERS].mail;
	buf_put(&key, m->key.data, m->key.len);
	for (i = 1; i + 2 < size; i += 3)
		key.data[(data[i] | data[i + 1] << 8) % key.len] ^= data[i + 2];
	rv = try_key(m->from, m->kind, key.data, key.len, text, &len);
	if (rv == 0) {
		AN(len == letters[data[0] % LETTERS].len);
		AZ(memcmp(text, letters[data[0] % LETTERS].text, len));
	} else {
		AN(len == 0);
		AN(memcmp(key.data, m->key.data, key.len) != 0);
	}
	buf_release(&key);
	return 0;
}
