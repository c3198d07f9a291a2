/* Fuzzes the parsers of S3 responses, bucket URLs and credentials. Parsed strings must be
 * NUL-terminated and within their limits, and an accepted URL must give a usable configuration. */
#include "base/assert.h"
#include "media/s3/config.h"
#include "media/s3/xml.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_responses(const uint8_t *data, size_t size)
{
	struct s3_page page = { .more = false };
	struct buf id = BUF_INIT;
	struct s3_error f;
	struct err e;

	if (!s3_parse_page(data, size, &page, &e)) {
		AN(page.is_listing);
		AZ(page.keys.len && page.keys.data[page.keys.len - 1]);
		AZ(page.ids.len && page.ids.data[page.ids.len - 1]);
	}
	s3_page_release(&page);
	s3_parse_error(data, size, &f);
	AN(strlen(f.code) < S3_CODE_MAX && strlen(f.message) < S3_MESSAGE_MAX);
	s3_parse_upload_id(data, size, &id);
	AN(id.len && strlen((char *)id.data) == id.len - 1);
	buf_release(&id);
}

static void fuzz_url(const char *s)
{
	struct s3_config p;
	struct err e;

	if (!s3_is_url(s) || s3_config_parse(&p, s, &e))
		return;
	AN(*p.key && *p.region && *p.host && !strpbrk(p.host, "/?#@ "));
	AN(!strncmp(p.server, "https://", 8) || p.allow_private);
	AN(!*p.prefix || p.prefix[strlen(p.prefix) - 1] == '/');
	AN(p.part_size >= S3_PART_MIN_MIB << 20 && p.timeout_ms >= 1000);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct s3_key k;
	struct err e;
	char *s = malloc(size + 1);

	AN(s);
	if (size)
		memcpy(s, data, size);
	s[size] = 0;
	fuzz_responses(data, size);
	fuzz_url(s);
	if (!s3_key_parse(&k, s, size, &e))
		AN(*k.id && *k.secret && !strpbrk(k.secret, "\r\n "));
	free(s);
	return 0;
}
