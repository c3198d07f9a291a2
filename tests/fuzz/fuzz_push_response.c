/* What push services answer.  The first byte chooses the carrier, two more the status.
 * Whatever comes, it has a meaning, and of its words only plain ones go on: they stand in
 * logs, metrics and rows. */
#include "base/assert.h"
#include "push/provider/provider.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct push_provider *const carriers[] = { &push_apns, &push_fcm, &push_web };
	struct provider_result v = { 0 };
	struct buf answer = BUF_INIT;
	unsigned status;

	if (size < 3)
		return 0;
	status = 100 + (data[1] | data[2] << 8) % 500;
	buf_put(&answer, data + 3, size - 3);
	carriers[data[0] % 3]->parse_response(NULL, status, &answer, &v);
	buf_release(&answer);
	AN(v.kind >= PROVIDER_SENT && v.kind <= PROVIDER_AUTH_FAILED);
	/* Only a status can say that it is done. */
	AN(v.kind != PROVIDER_SENT || (status >= 200 && status < 300));
	AN(v.reason[0] && strspn(v.reason, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
					   "0123456789_ ") == strlen(v.reason));
	return 0;
}
