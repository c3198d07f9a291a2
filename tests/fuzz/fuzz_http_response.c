/* Fuzzes the client's HTTP response parser, and the key directory's JSON parsers on the body. The
 * result must be the same whether the input arrives at once or in chunks, whose size the first
 * byte selects, and whether the body is buffered or streamed. */
#include "base/assert.h"
#include "client/http/http.h"
#include "client/messenger/directory.h"

#include <stdlib.h>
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

static int feed(struct client_response *a, const uint8_t *p, size_t n, size_t chunk_size,
		struct buf *streamed_body)
{
	struct err e;
	int rv = 0;

	client_response_init(a);
	a->on_body = streamed_body ? on_body_chunk : NULL;
	a->arg = streamed_body;
	while (n && rv == 0) {
		/* Use an exact allocation, so that ASan detects a read past the chunk. */
		size_t len = n < chunk_size ? n : chunk_size;
		uint8_t *copy = malloc(len);

		AN(copy);
		memcpy(copy, p, len);
		rv = client_response_feed(a, copy, len, &e);
		free(copy);
		p += len;
		n -= len;
	}
	return rv;
}

static void parse_json_bodies(const char *json, size_t n)
{
	unsigned sum = 0, one, kem, count;
	uint32_t epoch, devices[DEVLIST_DEVICES_MAX];
	tlog_hash hashes[TLOG_PROOF_MAX];
	struct directory_search search = { 0 };
	struct buf body = BUF_INIT;

	directory_parse_lists(json, n, read_all_bytes, &sum);
	directory_parse_bundles(json, n, read_all_bytes, &sum);
	directory_parse_count(json, n, &one, &kem);
	directory_parse_empty_devices(json, n, &epoch, devices, &count);
	directory_parse_change(json, n, read_all_bytes, &sum);
	directory_parse_changes(json, n, read_all_bytes, &sum);
	if (!directory_parse_body(json, n, &body))
		read_all_bytes(&sum, body.data, body.len);
	directory_parse_search(json, n, &search);
	directory_search_release(&search);
	if (!directory_parse_consistency(json, n, hashes, &count))
		AN(count <= TLOG_PROOF_MAX);
	buf_release(&body);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf streamed_body = BUF_INIT;
	struct client_response a, b, c;
	uint64_t v;
	int rv;

	if (size < 1)
		return 0;
	rv = feed(&a, data + 1, size - 1, size, NULL);
	AN(feed(&b, data + 1, size - 1, 1 + data[0] % 64u, NULL) == rv || rv < 0);
	feed(&c, data + 1, size - 1, 1 + data[0] % 64u, &streamed_body);
	if (rv == 1) {
		AN(client_response_header_u64(&a, "Content-Length", &v) ==
		   client_response_header_u64(&c, "content-length", &v));
		if (a.status == 200 || a.status == 206)
			AN(streamed_body.len == a.length &&
			   (!streamed_body.len ||
			    !memcmp(streamed_body.data, client_response_body(&a),
				    streamed_body.len)));
		AN(a.length <= a.in.len - a.header_len && a.status == b.status);
		AN(memcmp(client_response_body(&a), client_response_body(&b), a.length) == 0);
		parse_json_bodies(client_response_body(&a), a.length);
	}
	client_response_release(&a);
	client_response_release(&b);
	client_response_release(&c);
	buf_release(&streamed_body);
	return 0;
}
