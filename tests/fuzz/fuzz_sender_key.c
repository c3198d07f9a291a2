/* Group messages from a member who signs whatever he likes, and rows from a damaged store.
 * The first byte says what the rest is; a message is signed here, since no search would
 * come past a signature. */
#include "base/assert.h"
#include "client/e2ee/key_distribution.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct senderkey_from from = { 1, 2, 3, 4 };

static void make(struct senderkey *k, struct senderkeys *s)
{
	struct senderkey_offered o;
	struct buf b = BUF_INIT;
	struct rand r;
	struct err e;

	rand_seeded(&r, 1);
	senderkey_make(k, 0, &r);
	k->id = 5;
	senderkey_offer(k, from.group, &b);
	AZ(senderkey_offered(&o, b.data, b.len, &e));
	senderkeys_init(s);
	AZ(senderkeys_add(s, &o));
	buf_release(&b);
}

/* Refused, and nothing has changed. */
static void message(const uint8_t *data, size_t size)
{
	struct buf msg = BUF_INIT, ad = BUF_INIT, out = BUF_INIT;
	struct buf before = BUF_INIT, after = BUF_INIT;
	struct senderkeys s;
	struct senderkey k;

	make(&k, &s);
	buf_put(&ad, "quipu/1 group", 14);
	sign_u64(&ad, from.group);
	sign_u32(&ad, from.gepoch);
	sign_u64(&ad, from.account);
	sign_u32(&ad, from.device);
	buf_put(&ad, data, size);
	buf_put(&msg, data, size);
	sign_make(buf_extend(&msg, SIGN_LEN), SIGN_GROUP_MSG, ad.data, ad.len, &k.sign);

	senderkeys_put(&s, &before);
	AN(senderkeys_open(&s, &from, msg.data, msg.len, &out));
	senderkeys_put(&s, &after);
	AN(out.len == 0 && after.len == before.len);
	AZ(memcmp(after.data, before.data, before.len));
	senderkeys_release(&s);
	buf_release(&msg);
	buf_release(&ad);
	buf_release(&out);
	buf_release(&before);
	buf_release(&after);
}

static void rows(const uint8_t *data, size_t size)
{
	struct senderkey_offered o;
	struct buf out = BUF_INIT;
	struct senderkeys s;
	struct senderkey k;
	struct handout h;
	struct err e;

	if (senderkey_get(&k, data, size, &e) == 0) {
		senderkey_put(&k, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	buf_clear(&out);
	senderkeys_init(&s);
	if (senderkeys_get(&s, data, size, &e) == 0) {
		senderkeys_put(&s, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	senderkeys_release(&s);
	senderkey_offered(&o, data, size, &e);
	if (handout_get(&h, data, size) == 0) {
		buf_clear(&out);
		handout_give(&h, 7, 1, 1, &out);
		buf_clear(&out);
		handout_put(&h, &out);
		handout_release(&h);
		AZ(handout_get(&h, out.data, out.len));
	}
	handout_release(&h);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size == 0)
		return 0;
	if (data[0] & 1)
		rows(data + 1, size - 1);
	else
		message(data + 1, size - 1);
	return 0;
}
