/* Fuzzes the framing of peer connections. The input is split into frames, and each is decoded as
 * a handshake message, which must re-encode to the same bytes if it is accepted. */
#include "base/assert.h"
#include "base/cursor.h"
#include "consensus/transport/peer_impl.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_hello(const uint8_t *p, size_t n)
{
	struct buf out = BUF_INIT;
	struct peer_hello h;
	struct err e;
	int rv = peer_hello_get(&h, p, n, &e);

	AN(rv == 0 || rv == ERR_PERM || rv == ERR_VERSION || rv == ERR_PROTOCOL);
	if (rv == 0) {
		peer_hello_put(&out, &h);
		AN(out.len == PEER_FRAME_HEADER + n);
		AN(memcmp(out.data + PEER_FRAME_HEADER, p, n) == 0);
	} else {
		size_t i;

		for (i = 0; e.msg[i]; i++) /* the message is logged, so it must be printable */
			AN(e.msg[i] >= ' ' && e.msg[i] <= '~');
		AN(i > 0);
	}
	buf_release(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const uint8_t *msg;
	size_t at = 0, len, used;
	int rv;

	do {
		rv = peer_frame_next(data + at, size - at, PEER_HELLO_MAX, &msg, &len, &used);
		AN(rv == 0 || rv == ERR_AGAIN || rv == ERR_TOO_LARGE);
		if (rv == 0) {
			AN(used == len + PEER_FRAME_HEADER && used <= size - at);
			AN(msg == data + at + PEER_FRAME_HEADER);
			AN(len <= PEER_HELLO_MAX);
			check_hello(msg, len);
			at += used;
		}
	} while (rv == 0);
	return 0;
}
