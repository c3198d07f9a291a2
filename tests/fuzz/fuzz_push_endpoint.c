/* Fuzzes the decoder of push endpoints. An accepted endpoint must pass validation and re-encode
 * to the same bytes, and a Web Push URL must have a valid origin. */
#include "base/assert.h"
#include "push/provider/provider.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Arbitrary bytes never authenticate, so decryption fails. */
static void decrypt_arbitrary_bytes(const uint8_t *data, size_t size)
{
	struct push_address_keys keys = { .n = 1 }; /* an ID of zeros is easy to find */
	struct buf out = BUF_INIT;
	struct err e;

	AN(push_stored_kind(data, size) <= PUSH_WEB);
	AN(push_endpoint_decrypt(&out, &keys, data, size, &e));
	AZ(out.len);
	push_stored_belongs_to(data, size, 1, 1);
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct push_endpoint p;
	struct err e = { 0 };
	int rv = push_endpoint_decode(&p, data, size, &e);

	decrypt_arbitrary_bytes(data, size);
	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && !p.token));
	if (rv)
		return 0;
	AN(size <= PUSH_ENDPOINT_MAX);
	AZ(push_endpoint_validate(&p, &e));
	push_endpoint_encode(&out, &p);
	AN(out.len == size && memcmp(out.data, data, size) == 0);
	if (p.kind == PUSH_WEB) {
		size_t n = push_url_origin(p.token, p.token_len);

		AN(n && n <= p.token_len && !memchr(p.token, '@', n));
	}
	buf_release(&out);
	return 0;
}
