/* Output formatting (text or JSON lines) and file reading for quipu-dump. */
#include "base/alloc.h"
#include "tools/quipu-dump/dump.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

void out_begin(struct dump *d, const char *type, const char *file, uint64_t offset)
{
	if (d->json) {
		d->writer = json_writer_open(&d->line);
		json_put_string(&d->writer, "type", type);
		json_put_string(&d->writer, "file", file);
		json_put_u64(&d->writer, "at", offset);
	} else {
		printf("%s @%" PRIu64 " %s", file, offset, type);
	}
}

void out_uint(struct dump *d, const char *name, uint64_t v)
{
	if (d->json)
		json_put_u64(&d->writer, name, v);
	else
		printf(" %s=%" PRIu64, name, v);
}

void out_id(struct dump *d, const char *name, uint64_t v)
{
	if (d->json)
		json_put_id(&d->writer, name, v);
	else
		printf(" %s=%016" PRIx64, name, v);
}

void out_string(struct dump *d, const char *name, const char *s)
{
	if (d->json)
		json_put_string(&d->writer, name, s);
	else
		printf(" %s=%s", name, s);
}

void out_hex(struct dump *d, const char *name, const void *p, size_t n)
{
	const uint8_t *b = p;
	size_t i;

	if (d->json) {
		json_put_hex(&d->writer, name, p, n);
		return;
	}
	printf(" %s=", name);
	for (i = 0; i < n; i++)
		printf("%02x", b[i]);
}

void out_end(struct dump *d)
{
	puts(d->json ? json_writer_close(&d->writer) : "");
	buf_release(&d->line);
}

void out_corruption(struct dump *d, const char *file, uint64_t offset, const char *reason)
{
	out_begin(d, "CORRUPTION", file, offset);
	out_string(d, "reason", reason);
	out_end(d);
	d->corruptions++;
}

int dump_read(struct dump *d, const char *path, uint64_t max, uint8_t **out, size_t *n,
	      struct err *e)
{
	struct disk_file *f;
	uint64_t size = 0;
	int rv = d->disk->ops->open(d->disk, path, DISK_READ, &f, e);

	*out = NULL;
	if (rv)
		return rv;
	rv = d->disk->ops->size(f, &size, e);
	if (!rv && size > max)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot read %s: the file is %" PRIu64 " bytes, the limit is %" PRIu64,
			     path, size, max);
	if (!rv) {
		*out = xmalloc(size + 1);
		rv = d->disk->ops->pread(f, *out, size, 0, n, e);
	}
	d->disk->ops->close(f);
	if (rv) {
		free(*out);
		*out = NULL;
	}
	return rv;
}
