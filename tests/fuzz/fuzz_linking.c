/* Fuzzes the decoders of device linking QR codes and group invitation links.
 * Accepted input must re-encode to the same bytes. The input must never decrypt as a grant. */
#include "base/assert.h"
#include "client/account/link_text.h"
#include "client/e2ee/account/linking.h"
#include "client/e2ee/group/invitation.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_grant_rejected(const uint8_t *data, size_t size)
{
	static struct linking_request request;
	static uint8_t seed[LINKING_KEM_SEED];
	char digits[LINKING_DIGITS + 1];
	struct buf plaintext = BUF_INIT;
	struct linking_grant g;
	struct rand r;
	struct err e;

	if (request.id[0] == 0) {
		rand_seeded(&r, 1);
		linking_start(&request, seed, &r);
		request.id[0] = 1;
	}
	AN(linking_decrypt_grant(&request, seed, data, size, &plaintext, &g, digits, &e));
	AZ(plaintext.len);
	buf_release(&plaintext);
}

/* The parsers ignore everything after the first line, so the formatted text is a prefix. */
static void check_link_text(const uint8_t *data, size_t size)
{
	struct buf text = BUF_INIT, out = BUF_INIT;
	struct link_invitation invitation;
	struct link_code code;

	buf_put(&text, data, size);
	buf_u8(&text, 0);
	if (link_invitation_parse(&invitation, (const char *)text.data))
		link_invitation_format(&out, &invitation);
	else if (link_code_parse(&code, (const char *)text.data))
		link_code_format(&out, &code);
	AN(!out.len || (out.len <= text.len && memcmp(out.data, text.data, out.len - 1) == 0));
	buf_release(&text);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct linking_code c;
	struct invitation i;
	char qr[LINKING_QR + 1];

	if (linking_qr_parse(&c, (const char *)data, size) == 0) {
		linking_qr_format(qr, &c);
		AN(size == LINKING_QR && memcmp(qr, data, size) == 0);
	}
	if (invitation_parse_link(&i, (const char *)data, size) == 0) {
		invitation_format_link(&i, &out);
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	}
	check_grant_rejected(data, size);
	check_link_text(data, size);
	buf_release(&out);
	return 0;
}
