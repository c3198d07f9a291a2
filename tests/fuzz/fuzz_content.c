/* Fuzzes the decoder of decrypted message contents and their attachments, which a malicious
 * contact controls. Accepted input must re-encode to the same bytes. */
#include "base/assert.h"
#include "client/content/content.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct content c;
	struct err e;
	int rv = content_decode(&c, data, size, &e);

	if (rv == 0) {
		AZ(content_encode(&c, &out, &e));
		AN(out.len == size && memcmp(out.data, data, size) == 0);
	} else {
		AN(rv == ERR_FORMAT || rv == ERR_VERSION);
	}
	buf_release(&out);
	return 0;
}
