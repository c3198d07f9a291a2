/* A row of a message that waits for its files (client/transfer/upload.h), as a damaged store could
 * give it: what is accepted has one spelling.  And the names in it, as those of files. */
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "client/transfer/download.h"
#include "client/transfer/upload.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void name(struct span s)
{
	char out[LANDING_NAME_MAX + 1];

	landing_name(out, s);
	AN(*out && *out != '.' && *out != '-' && !strchr(out, '/'));
	AN(strlen(out) <= LANDING_NAME_MAX && utf8_valid(out, strlen(out)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct shipment *s = malloc(sizeof *s);
	struct buf b = BUF_INIT;
	unsigned i;

	AN(s);
	if (shipment_get(s, 1, data, size) == 0) {
		shipment_put(&b, s);
		AN(b.len == size && memcmp(b.data, data, size) == 0);
		for (i = 0; i < s->n; i++)
			name(s->file[i].a.name);
	}
	if (size <= ATTACHMENT_NAME_MAX && utf8_valid(data, size))
		name(span_of(data, size));
	buf_release(&b);
	free(s);
	return 0;
}
