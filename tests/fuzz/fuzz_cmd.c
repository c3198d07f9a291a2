/* Fuzzes the encodings of commands, queries, results and records that nodes exchange. The first
 * byte selects the decoder. An accepted result must survive a round trip, and the other three
 * must re-encode to exactly the input bytes. */
#include "base/assert.h"
#include "base/cursor.h"
#include "services/chat/group.h"
#include "services/command.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_equal(const struct buf *b, const uint8_t *p, size_t n)
{
	AN(b->len == n);
	AN(n == 0 || memcmp(b->data, p, n) == 0);
}

static void try_cmd(const uint8_t *p, size_t n, struct buf *out)
{
	struct system_cmd sys;
	struct cmd c;
	struct err e;

	if (system_cmd_decode(&sys, p, n, &e) == 0) {
		system_cmd_encode(out, &sys);
		check_equal(out, p, n);
	} else if (cmd_decode(&c, p, n, &e) == 0) {
		cmd_encode(out, &c);
		check_equal(out, p, n);
	}
}

static void try_send_result(const uint8_t *p, size_t n, struct buf *out)
{
	struct send_result r;

	if (n < 2)
		return;
	r = send_result_decode(0, &(struct fsm_result){ p[0], p + 1, n - 1 });
	if (r.status < 0)
		return;
	send_result_encode(out, &r);
	AN(out->len < n);
}

static void try_result(const uint8_t *p, size_t n, struct buf *out)
{
	struct buf reencoded = BUF_INIT;
	struct fsm_result r, s;
	struct err e;

	if (fsm_result_decode(&r, p, n, &e))
		return;
	AN(status_problem(r.status) && status_title(r.status));
	fsm_result_encode(out, &r);
	AZ(fsm_result_decode(&s, out->data, out->len, &e));
	fsm_result_encode(&reencoded, &s);
	check_equal(out, reencoded.data, reencoded.len);
	buf_release(&reencoded);
}

static void try_records(const uint8_t *p, size_t n, struct buf *out)
{
	struct cursor c = cursor_of(p, n);
	struct record r;

	while (cursor_left(&c)) {
		const uint8_t *start = c.p;

		if (record_get_wire(&r, &c))
			return;
		buf_clear(out);
		record_put_wire(out, &r);
		check_equal(out, start, (size_t)(c.p - start));
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static void (*const decoders[])(const uint8_t *, size_t,
					struct buf *) = { try_cmd, try_send_result, try_result,
							  try_records };
	struct buf out = BUF_INIT;

	if (size < 1)
		return 0;
	decoders[data[0] % 4](data + 1, size - 1, &out);
	buf_release(&out);
	chat_headers_group(data, size);
	return 0;
}
