/* Fuzzes the per-device encrypted key of an envelope, as a malicious server could alter it. The
 * first byte selects one of several valid messages to Bob. Each following group of three bytes is
 * a 16-bit offset and an XOR mask. If the first byte is 0, the rest is instead a message kind and
 * a raw key.
 *
 * An altered key must either be rejected or decrypt to the original plaintext. The latter happens
 * when only the fields of an already completed key exchange were altered. */
#include "base/assert.h"
#include "tests/lib/e2ee_device.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { BOB, ANN, CAT, DAN, N_DEVICES };
enum { N_MESSAGES = 4 };

static struct e2ee_device devices[N_DEVICES];
static struct {
	struct sent_envelope sent_envelope;
	uint8_t text[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	size_t len;
} messages[N_MESSAGES];

static int try_decrypt(unsigned from, enum e2ee_message_kind kind, const void *key, size_t len,
		       uint8_t *text, size_t *text_len)
{
	struct e2ee_device *bob = &devices[BOB];
	struct session_set_update update;
	struct err e;
	int rv = session_set_try_decrypt(&bob->sessions[from], &bob->self, &bob->keyring,
					 &devices[from].peer, kind, key, len, bob->now_ms, text,
					 text_len, &update, &e);

	if (rv == 0)
		session_set_abort(&update);
	return rv;
}

static struct sent_envelope encrypt_message(unsigned from, unsigned to)
{
	struct e2ee_device *recipient = &devices[to];
	struct sent_envelope m;
	struct err e;

	AZ(e2ee_device_encrypt(&devices[from], &recipient, 1, "text", &m, &e));
	return m;
}

static void exchange_message(unsigned from, unsigned to)
{
	struct sent_envelope m = encrypt_message(from, to);
	struct envelope_plaintext o;
	struct err e;

	AZ(e2ee_device_decrypt(&devices[to], &devices[from], &m, &o, &e));
	prim_wipe_buf(&o.content);
	sent_envelope_release(&m);
}

static void setup(void)
{
	struct err e;
	unsigned i;

	for (i = 0; i < N_DEVICES; i++) {
		e2ee_device_init(&devices[i], i, i == CAT ? 1u << SUITE_CLASSIC : SUITES_ALL, 9);
		if (i != BOB)
			AZ(e2ee_device_start_session(&devices[i], &devices[BOB], &e));
	}
	messages[0].sent_envelope = encrypt_message(ANN, BOB);
	messages[1].sent_envelope = encrypt_message(CAT, BOB);
	exchange_message(DAN, BOB);
	messages[2].sent_envelope = encrypt_message(DAN, BOB); /* repeats the key exchange */
	exchange_message(BOB, DAN);
	messages[3].sent_envelope = encrypt_message(DAN, BOB); /* starts a new ratchet chain */
	for (i = 0; i < N_MESSAGES; i++) {
		const struct sent_envelope *m = &messages[i].sent_envelope;

		AZ(try_decrypt(m->from, m->kind, m->key.data, m->key.len, messages[i].text,
			       &messages[i].len));
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t text[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	const struct sent_envelope *m;
	struct buf key = BUF_INIT;
	size_t len, i;
	int rv;

	if (devices[BOB].self.device == 0)
		setup();
	if (size == 0)
		return 0;
	if (data[0] == 0) {
		if (size > 1) /* input made without the session keys must not decrypt */
			AN(try_decrypt(DAN, data[1], data + 2, size - 2, text, &len) < 0);
		return 0;
	}
	m = &messages[data[0] % N_MESSAGES].sent_envelope;
	buf_put(&key, m->key.data, m->key.len);
	for (i = 1; i + 2 < size; i += 3)
		key.data[(data[i] | data[i + 1] << 8) % key.len] ^= data[i + 2];
	rv = try_decrypt(m->from, m->kind, key.data, key.len, text, &len);
	if (rv == 0) {
		AN(len == messages[data[0] % N_MESSAGES].len);
		AZ(memcmp(text, messages[data[0] % N_MESSAGES].text, len));
	} else {
		AN(len == 0);
		AN(memcmp(key.data, m->key.data, key.len) != 0);
	}
	buf_release(&key);
	return 0;
}
