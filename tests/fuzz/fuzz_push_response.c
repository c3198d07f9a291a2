/* Fuzzes the parsers of push provider responses. The first byte selects the provider, the next
 * two the HTTP status, and the rest is the body. Every response must map to a known outcome, with
 * a reason that is safe to use in logs, metrics and rows. */
#include "base/assert.h"
#include "push/provider/provider.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct push_provider *const providers[] = { &push_apns, &push_fcm, &push_web };
	struct provider_result v = { 0 };
	struct buf body = BUF_INIT;
	unsigned status;

	if (size < 3)
		return 0;
	status = 100 + (data[1] | data[2] << 8) % 500;
	buf_put(&body, data + 3, size - 3);
	providers[data[0] % 3]->parse_response(NULL, status, &body, &v);
	buf_release(&body);
	AN(v.kind >= PROVIDER_SENT && v.kind <= PROVIDER_AUTH_FAILED);
	/* Only a 2xx status counts as delivered, whatever the body contains. */
	AN(v.kind != PROVIDER_SENT || (status >= 200 && status < 300));
	AN(v.reason[0] && strspn(v.reason, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
					   "0123456789_ ") == strlen(v.reason));
	return 0;
}
