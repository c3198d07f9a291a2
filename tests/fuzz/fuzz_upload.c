/* Fuzzes the stored form of a pending upload (client/attachments/upload.h), which must re-encode to
 * the same bytes if it is accepted. Attachment names must be sanitized into safe file names. */
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "client/uv/download_file.h"
#include "client/attachments/upload.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_sanitized_name(struct bytes s)
{
	char out[DOWNLOAD_NAME_MAX + 1];

	download_sanitize_name(out, s);
	AN(*out && *out != '.' && *out != '-' && !strchr(out, '/'));
	AN(strlen(out) <= DOWNLOAD_NAME_MAX && utf8_valid(out, strlen(out)));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct pending_upload *s = malloc(sizeof *s);
	struct buf b = BUF_INIT;
	unsigned i;

	AN(s);
	if (pending_upload_decode(s, 1, data, size) == 0) {
		pending_upload_encode(&b, s);
		AN(b.len == size && memcmp(b.data, data, size) == 0);
		for (i = 0; i < s->n; i++)
			check_sanitized_name(s->file[i].attachment.name);
	}
	if (size <= ATTACHMENT_NAME_MAX && utf8_valid(data, size))
		check_sanitized_name(bytes_of(data, size));
	buf_release(&b);
	free(s);
	return 0;
}
