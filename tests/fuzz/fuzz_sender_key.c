/* Fuzzes sender keys. If the first byte is odd, the rest is stored state from a corrupt store.
 * Otherwise it is a group message from a malicious member, which is signed here so that the
 * fuzzer reaches the code behind the signature check. */
#include "base/assert.h"
#include "client/e2ee/group/key_distribution.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct sender_key_context from = { 1, 2, 3, 4, { 5 } };

static void make_sender_key(struct sender_key *k, struct sender_key_record *s)
{
	struct sender_key_distribution o;
	struct buf b = BUF_INIT;
	struct rand r;
	struct err e;

	rand_seeded(&r, 1);
	sender_key_generate(k, 0, &r);
	k->id = 5;
	sender_key_encode_distribution(k, from.group, &b);
	AZ(sender_key_decode_distribution(&o, b.data, b.len, &e));
	sender_key_record_init(s);
	AZ(sender_key_record_add(s, &o));
	buf_release(&b);
}

/* Checks that the message is rejected and leaves the receiver's state unchanged. */
static void fuzz_message(const uint8_t *data, size_t size)
{
	struct buf msg = BUF_INIT, ad = BUF_INIT, out = BUF_INIT;
	struct buf before = BUF_INIT, after = BUF_INIT;
	struct sender_key_record s;
	struct sender_key k;

	make_sender_key(&k, &s);
	buf_put(&ad, "quipu/1 group", 14);
	sign_u64(&ad, from.group);
	sign_u32(&ad, from.gepoch);
	sign_u64(&ad, from.account);
	sign_u32(&ad, from.device);
	buf_put(&ad, data, size);
	buf_put(&msg, data, size);
	sign_message(buf_extend(&msg, SIGN_LEN), SIGN_GROUP_MSG, ad.data, ad.len, &k.sign);

	sender_key_record_encode(&s, &before);
	AN(sender_key_decrypt(&s, &from, msg.data, msg.len, &out));
	sender_key_record_encode(&s, &after);
	AN(out.len == 0 && after.len == before.len);
	AZ(memcmp(after.data, before.data, before.len));
	sender_key_record_release(&s);
	buf_release(&msg);
	buf_release(&ad);
	buf_release(&out);
	buf_release(&before);
	buf_release(&after);
}

static void fuzz_stored_state(const uint8_t *data, size_t size)
{
	struct sender_key_distribution o;
	struct buf out = BUF_INIT;
	struct sender_key_record s;
	struct sender_key k;
	struct key_dist h;
	struct err e;

	if (sender_key_decode(&k, data, size, &e) == 0) {
		sender_key_encode(&k, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	buf_clear(&out);
	sender_key_record_init(&s);
	if (sender_key_record_decode(&s, data, size, &e) == 0) {
		sender_key_record_encode(&s, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	sender_key_record_release(&s);
	sender_key_decode_distribution(&o, data, size, &e);
	if (key_dist_decode(&h, data, size) == 0) {
		buf_clear(&out);
		key_dist_add_recipient(&h, 7, 1, 1, &out);
		buf_clear(&out);
		key_dist_encode(&h, &out);
		key_dist_release(&h);
		AZ(key_dist_decode(&h, out.data, out.len));
	}
	key_dist_release(&h);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size == 0)
		return 0;
	if (data[0] & 1)
		fuzz_stored_state(data + 1, size - 1);
	else
		fuzz_message(data + 1, size - 1);
	return 0;
}
