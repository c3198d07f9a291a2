/* Fuzzes the client's collection of HTTP responses, and the key directory's JSON parsers on the
 * body. The body must be the same whether it is buffered or streamed. The first byte is unused. */
#include "base/assert.h"
#include "client/sessions/directory.h"
#include "tests/lib/http_response.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void read_all_bytes(void *arg, const void *p, size_t n)
{
	unsigned *sum = arg;
	size_t i;

	for (i = 0; i < n; i++)
		*sum += ((const uint8_t *)p)[i];
}

static bool on_body_chunk(void *arg, const struct client_response *a, const void *p, size_t n)
{
	AN(a->streamed <= a->length && n > 0);
	buf_put(arg, p, n);
	return true;
}

static void parse_json_bodies(const char *json, size_t n)
{
	unsigned sum = 0, one, kem, count;
	uint32_t epoch, devices[DEVLIST_DEVICES_MAX];
	struct directory_search search = { 0 };
	struct buf body = BUF_INIT;

	directory_parse_bundles(json, n, read_all_bytes, &sum);
	directory_parse_count(json, n, &one, &kem);
	directory_parse_empty_devices(json, n, &epoch, devices, &count);
	directory_parse_change(json, n, read_all_bytes, &sum);
	directory_parse_changes(json, n, &(bool){ false }, read_all_bytes, &sum);
	if (!directory_parse_body(json, n, &body))
		read_all_bytes(&sum, body.data, body.len);
	directory_parse_search(bytes_of(json, n), &search, &body);
	directory_search_release(&search);
	buf_release(&body);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf streamed = BUF_INIT;
	struct client_response a = { 0 }, b = { .on_body = on_body_chunk, .arg = &streamed };
	uint64_t v;

	if (size < 1)
		return 0;
	http_response_feed(&b, (const char *)data + 1, size - 1);
	if (!http_response_feed(&a, (const char *)data + 1, size - 1) && a.header_len) {
		AN(client_response_header_u64(&a, "Content-Length", &v) ==
		   client_response_header_u64(&b, "content-length", &v));
		AN(a.status >= 200 && a.status == b.status);
		AN(a.length == a.in.len - a.header_len && a.length == b.length);
		if (streamed.len)
			AZ(memcmp(streamed.data, client_response_body(&a), a.length));
		parse_json_bodies(client_response_body(&a), a.length);
	}
	client_response_release(&a);
	client_response_release(&b);
	buf_release(&streamed);
	return 0;
}
