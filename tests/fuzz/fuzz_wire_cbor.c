/* Fuzzes the CBOR decoder of the client protocol, for both directions. An accepted frame must
 * survive a round trip through CBOR and through JSON. Unknown fields may be dropped. */
#include "base/assert.h"
#include "base/proto/wire.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void round_trip(const struct wire *w, enum wire_side from, size_t size)
{
	struct buf cbor = BUF_INIT, json = BUF_INIT, scratch = BUF_INIT;
	struct buf reencoded = BUF_INIT;
	struct wire in;
	struct err e;

	wire_encode(w, WIRE_CBOR, &cbor);
	AN(cbor.len <= size);
	AZ(wire_decode(&in, WIRE_CBOR, from, cbor.data, cbor.len, NULL, &e));
	AN(in.has == w->has);
	wire_encode(&in, WIRE_CBOR, &reencoded);
	AN(reencoded.len == cbor.len && memcmp(reencoded.data, cbor.data, cbor.len) == 0);

	wire_encode(w, WIRE_JSON, &json);
	AZ(wire_decode(&in, WIRE_JSON, from, json.data, json.len, &scratch, &e));
	AN(in.has == w->has);
	buf_clear(&reencoded);
	wire_encode(&in, WIRE_JSON, &reencoded);
	AN(reencoded.len == json.len && memcmp(reencoded.data, json.data, json.len) == 0);
	buf_release(&cbor);
	buf_release(&json);
	buf_release(&scratch);
	buf_release(&reencoded);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const enum wire_side sides[] = { WIRE_CLIENT, WIRE_SERVER };
	struct wire w;
	struct err e;
	int i, rv;

	for (i = 0; i < 2; i++) {
		rv = wire_decode(&w, WIRE_CBOR, sides[i], data, size, NULL, &e);
		AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_NOT_FOUND);
		if (rv == 0)
			round_trip(&w, sides[i], size);
		else
			AN(e.msg[0] && e.code == rv);
	}
	return 0;
}
