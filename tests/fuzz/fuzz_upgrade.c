/* Fuzzes the client's parser of the WebSocket handshake response. The result must be the same
 * whether the input arrives at once or byte by byte. "$$" in the input is replaced by the correct
 * Sec-WebSocket-Accept value, so that the fuzzer can reach a successful upgrade. */
#include "base/assert.h"
#include "base/proto/wire.h"
#include "base/proto/wsframe.h"
#include "client/delivery/upgrade.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void start(struct delivery_upgrade *u)
{
	struct buf request = BUF_INIT;
	struct gateway_url url;
	struct rand rand;

	AZ(gateway_url_parse(&url, "ws://localhost/prefix", NULL));
	rand_seeded(&rand, 3);
	upgrade_init(u);
	upgrade_request(u, &url, WIRE_SUBPROTOCOL_CBOR, &rand, &request);
	AN(request.len > 0);
	buf_release(&request);
}

static int feed(const struct buf *in, size_t chunk_size, unsigned *status, size_t *consumed)
{
	struct delivery_upgrade u;
	struct err e;
	size_t at = 0, n, used;
	int rv = 0;

	start(&u);
	while (rv == 0 && at < in->len) {
		n = in->len - at < chunk_size ? in->len - at : chunk_size;
		used = n;
		rv = upgrade_feed(&u, in->data + at, n, &used, WIRE_SUBPROTOCOL_CBOR, &e);
		AN(used <= n);
		AN(u.header.len <= UPGRADE_HEADER_MAX);
		at += rv == 1 ? used : n;
	}
	AN(rv == 0 || rv == 1 || rv == ERR_PROTOCOL || rv == ERR_UNAVAILABLE);
	*status = rv < 0 ? 0 : u.status;
	*consumed = rv == 1 ? at : 0;
	upgrade_release(&u);
	return rv;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf in = BUF_INIT;
	struct delivery_upgrade u;
	char accept[29];
	unsigned status[2];
	size_t consumed[2], i;

	start(&u);
	ws_accept(u.key, strlen(u.key), accept);
	upgrade_release(&u);
	for (i = 0; i < size; i++)
		if (data[i] == '$' && i + 1 < size && data[i + 1] == '$') {
			buf_put(&in, accept, 28);
			i++;
		} else {
			buf_u8(&in, data[i]);
		}
	if (in.len) {
		AN(feed(&in, in.len, &status[0], &consumed[0]) ==
		   feed(&in, 1, &status[1], &consumed[1]));
		AN(status[0] == status[1] && consumed[0] == consumed[1]);
	}
	buf_release(&in);
	return 0;
}
