/* Places where devices can be woken.  What is accepted has one spelling, and passes the
 * check that registrations pass; of an endpoint there is an origin. */
#include "base/assert.h"
#include "push/provider/provider.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct push_place p;
	struct err e = { 0 };
	int rv = push_place_get(&p, data, size, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && !p.token));
	if (rv)
		return 0;
	AN(size <= PUSH_PLACE_MAX);
	AZ(push_place_check(&p, &e));
	push_place_put(&out, &p);
	AN(out.len == size && memcmp(out.data, data, size) == 0);
	if (p.kind == PUSH_WEB) {
		size_t n = push_url_origin(p.token, p.token_len);

		AN(n && n <= p.token_len && !memchr(p.token, '@', n));
	}
	buf_release(&out);
	return 0;
}
