/* Fuzzes the decoders of link codes, the messages of linking, and group invitation links. Accepted
 * text must re-encode to the same bytes. The input itself must never pass as a message. */
#include "base/assert.h"
#include "client/e2ee/group/invitation.h"
#include "tests/lib/link_exchange.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct link_exchange x;

/* Appends the input as the other device would send it, and returns the whole buffer. */
static struct bytes as_message(struct buf *b, const char *name, struct bytes input)
{
	uint8_t key[PRIM_KEY], *p = buf_extend(b, PRIM_AEAD_NONCE + input.len + PRIM_AEAD_TAG);

	hpke_export(&x.primary.hpke, bytes_text(name), key);
	memset(p, 0, PRIM_AEAD_NONCE);
	prim_aead_encrypt(p + PRIM_AEAD_NONCE, key, p, NULL, 0, input.data, input.len);
	return buf_bytes(b);
}

static void check_messages(struct bytes input)
{
	struct buf b = BUF_INIT;
	uint8_t proof[SIGN_LEN];
	struct linking_grant g;
	struct rand r;

	if (!x.primary.offer.account) {
		rand_seeded(&r, 1);
		link_exchange_init(&x, &r);
	}
	AN(linking_receive_offer(&x.device, x.seed, input));
	AN(linking_receive_grant(&x.primary, input, &g));
	buf_put(&b, x.primary.encapsulation, LINKING_KEM_CT);
	AN(linking_receive_offer(&x.device, x.seed, as_message(&b, "offer", input)) !=
	   ERR_CHECKSUM);
	buf_clear(&b);
	AN(linking_receive_acceptance(&x.primary, as_message(&b, "acceptance", input), proof));
	buf_clear(&b);
	AN(linking_receive_grant(&x.primary, as_message(&b, "grant", input), &g));
	buf_release(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct linking_code c;
	struct invitation i;

	if (linking_code_parse(&c, bytes_of(data, size)) == 0) {
		linking_code_format(&out, &c);
		AN(out.len == size + 1 && memcmp(out.data, data, size) == 0);
	}
	if (invitation_parse_link(&i, (const char *)data, size) == 0) {
		invitation_format_link(&i, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	check_messages(bytes_of(data, size));
	buf_release(&out);
	return 0;
}
