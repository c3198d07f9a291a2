/* One device that uses the C implementation of end-to-end encryption. node/e2ee.mjs and
 * test_omemo.py drive it through stdin and stdout.
 *
 * Integers are little-endian, and "bytes" is a varint length followed by the data.
 *
 *	request    u32 length, u8 opcode, fields
 *	response   u32 length, u8 0, fields
 *	error      u32 length, u8 1, bytes error name
 *
 *	I  new identity     u64 seed, u64 account, u32 device, u8 suites -> bytes identity key
 *	K  publish prekeys  -> bytes prekeys (base/proto/prekey.h)
 *	P  set the peer     u64 account, u32 device, u8 suites, bytes identity key
 *	B  begin a session  bytes prekey bundle (base/proto/prekey.h)
 *	S  encrypt          u8 empty, bytes content -> u8 kind, bytes key, bytes body
 *	O  decrypt          u8 kind, bytes key, bytes body -> u8 empty, u8 heartbeat, bytes content
 *	C  caught up        deletes the used one-time prekeys
 *	D  decapsulate      bytes seed, bytes ciphertext -> bytes secret
 *
 * After each request, all state is serialized and reloaded, as if the client had restarted. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/e2ee/pairwise/envelope.h"

#include <stdio.h>
#include <stdlib.h>

enum { REQUEST_MAX = 1 << 20 };
#define NOW 1800000000000ull /* January 2027, in milliseconds */

struct device {
	struct device_identity self;
	struct keyring keyring;
	struct rand rand;
	struct remote_device peer;
	struct session_set sessions; /* with the peer */
};

static void get_bytes(struct cursor *c, struct buf *out)
{
	size_t n;
	const uint8_t *p = cursor_lv(c, REQUEST_MAX, &n);

	buf_reserve(out, n + 1);
	if (n)
		buf_put(out, p, n);
}

static void get_key(struct cursor *c, uint8_t out[PRIM_KEY])
{
	size_t n;
	const uint8_t *p = cursor_lv(c, PRIM_KEY, &n);

	if (n == PRIM_KEY)
		memcpy(out, p, n);
	else
		c->bad = true;
}

static void reload_state(struct device *d)
{
	struct buf row = BUF_INIT;

	session_set_encode(&d->sessions, &row);
	session_set_release(&d->sessions);
	AZ(session_set_decode(&d->sessions, row.data, row.len, NULL));
	buf_clear(&row);
	keyring_encode(&d->keyring, &row);
	keyring_release(&d->keyring);
	AZ(keyring_decode(&d->keyring, row.data, row.len, NULL));
	buf_clear(&row);
	identity_encode(&d->self, &row);
	identity_release(&d->self);
	AZ(identity_decode(&d->self, row.data, row.len, NULL));
	prim_wipe_buf(&row);
}

static int do_identity(struct device *d, struct cursor *c, struct buf *out)
{
	uint64_t account;
	uint32_t device;

	session_set_release(&d->sessions);
	keyring_release(&d->keyring);
	identity_release(&d->self);
	rand_seeded(&d->rand, cursor_u64(c));
	account = cursor_u64(c);
	device = cursor_u32(c);
	identity_generate(&d->self, cursor_u8(c), &d->rand);
	d->self.account = account;
	d->self.device = device;
	buf_lv(out, d->self.ik.public, PRIM_KEY);
	return 0;
}

static int do_keys(struct device *d, struct cursor *c, struct buf *out)
{
	static const struct keyring_counts none;
	struct prekeys *keys = xmalloc(sizeof *keys);
	struct buf all = BUF_INIT;
	uint32_t last_id;

	(void)c;
	keyring_maintain(&d->keyring, d->self.suites, &none, NOW, &d->rand);
	last_id = keyring_prepare_upload(&d->keyring, &d->self, keys);
	prekeys_encode(&all, keys);
	buf_lv(out, all.data, all.len);
	keyring_mark_published(&d->keyring, last_id, NOW);
	buf_release(&all);
	free(keys);
	return 0;
}

static int do_peer(struct device *d, struct cursor *c, struct buf *out)
{
	(void)out;
	session_set_release(&d->sessions);
	d->peer.account = cursor_u64(c);
	d->peer.device = cursor_u32(c);
	d->peer.suites = cursor_u8(c);
	get_key(c, d->peer.ik);
	return 0;
}

static int do_begin(struct device *d, struct cursor *c, struct buf *out)
{
	struct prekey_bundle b;
	size_t n;
	const uint8_t *p = cursor_lv(c, REQUEST_MAX, &n);
	int rv = prekey_bundle_decode(&b, p, n, NULL);

	(void)out;
	return rv ? rv :
		    session_set_initiate(&d->sessions, &d->self, &d->peer, &b, NOW, &d->rand, NULL);
}

static int do_encrypt(struct device *d, struct cursor *c, struct buf *out)
{
	struct envelope_recipient to = { &d->peer, &d->sessions, 0, BUF_INIT, false };
	struct buf content = BUF_INIT, body = BUF_INIT;
	bool empty = cursor_u8(c);
	unsigned failed;
	int rv;

	get_bytes(c, &content);
	rv = envelope_encrypt(&d->self, &to, 1, empty ? NULL : content.data, content.len, NOW,
			      &d->rand, &body, &failed, NULL);
	if (rv == 0) {
		buf_u8(out, (uint8_t)to.kind);
		buf_lv(out, to.key.data, to.key.len);
		buf_lv(out, body.data, body.len);
	}
	buf_release(&to.key);
	buf_release(&content);
	buf_release(&body);
	return rv;
}

static int do_decrypt(struct device *d, struct cursor *c, struct buf *out)
{
	enum e2ee_message_kind kind = cursor_u8(c);
	struct buf key = BUF_INIT, body = BUF_INIT;
	struct envelope_plaintext plaintext;
	int rv;

	get_bytes(c, &key);
	get_bytes(c, &body);
	rv = envelope_decrypt(&d->self, &d->keyring, &d->peer, &d->sessions, kind, key.data,
			      key.len, body.data, body.len, NOW, &plaintext, NULL);
	if (rv == 0) {
		buf_u8(out, plaintext.empty);
		buf_u8(out, plaintext.heartbeat);
		buf_lv(out, plaintext.content.data, plaintext.content.len);
		prim_wipe_buf(&plaintext.content);
	}
	buf_release(&key);
	buf_release(&body);
	return rv;
}

static int do_caught_up(struct device *d, struct cursor *c, struct buf *out)
{
	(void)c;
	(void)out;
	keyring_delete_used(&d->keyring);
	return 0;
}

static int do_decapsulate(struct device *d, struct cursor *c, struct buf *out)
{
	struct buf seed = BUF_INIT, ct = BUF_INIT;
	uint8_t secret[PRIM_KEY];
	int rv = ERR_INVALID;

	(void)d;
	get_bytes(c, &seed);
	get_bytes(c, &ct);
	if (seed.len == PRIM_KEM_SEED)
		rv = prim_kem_decaps(secret, ct.data, ct.len, seed.data);
	if (rv == 0)
		buf_lv(out, secret, sizeof secret);
	buf_release(&seed);
	buf_release(&ct);
	return rv;
}

static const struct {
	uint8_t opcode;
	int (*handler)(struct device *d, struct cursor *c, struct buf *out);
} requests[] = { { 'I', do_identity },	{ 'K', do_keys },	{ 'P', do_peer },
		 { 'B', do_begin },	{ 'S', do_encrypt },	{ 'O', do_decrypt },
		 { 'C', do_caught_up }, { 'D', do_decapsulate } };

static void handle_request(struct device *d, struct cursor *c, struct buf *out)
{
	uint8_t opcode = cursor_u8(c);
	size_t i, n = sizeof requests / sizeof *requests;
	int rv;

	for (i = 0; i < n && requests[i].opcode != opcode; i++)
		;
	AN(i < n);
	buf_u8(out, 0);
	rv = requests[i].handler(d, c, out);
	AN(cursor_done(c));
	if (rv) {
		buf_clear(out);
		buf_u8(out, 1);
		buf_lv(out, err_name(rv), strlen(err_name(rv)));
	}
	reload_state(d);
}

int main(void)
{
	struct device *d = xcalloc(1, sizeof *d);
	struct buf in = BUF_INIT, out = BUF_INIT;
	uint32_t len;

	prim_init();
	keyring_init(&d->keyring);
	session_set_init(&d->sessions);
	while (fread(&len, sizeof len, 1, stdin) == 1) {
		struct cursor c;

		AN(len <= REQUEST_MAX);
		buf_clear(&in);
		if (fread(buf_extend(&in, len), 1, len, stdin) != len)
			break;
		c = cursor_of(in.data, len);
		buf_clear(&out);
		handle_request(d, &c, &out);
		len = (uint32_t)out.len;
		if (fwrite(&len, sizeof len, 1, stdout) != 1 ||
		    fwrite(out.data, 1, out.len, stdout) != out.len || fflush(stdout))
			break;
	}
	session_set_release(&d->sessions);
	keyring_release(&d->keyring);
	identity_release(&d->self);
	buf_release(&in);
	buf_release(&out);
	free(d);
	return 0;
}
