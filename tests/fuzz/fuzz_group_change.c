/* Fuzzes group states and changes. The input is a 16-bit state length, a state and a change, and
 * each must re-encode to the same bytes if it is accepted. The change is then applied to the
 * state, after its epoch and previous hash are corrected so that it passes the hash chain check.
 * A rejected change must leave the state unmodified. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/proto/group_rules.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool get_state(struct groupstate *s, const uint8_t *p, size_t n)
{
	struct buf out = BUF_INIT;
	struct err e = { 0 };
	int rv = groupstate_decode(s, p, n, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && s->group == 0));
	if (rv == 0) {
		groupstate_encode(&out, s);
		AN(out.len == n && memcmp(out.data, p, n) == 0);
		AN(n <= GROUPSTATE_BYTES_MAX);
		buf_release(&out);
	}
	return rv == 0;
}

static bool get_change(struct groupchange *c, const uint8_t *p, size_t n)
{
	struct buf out = BUF_INIT;
	struct err e = { 0 };
	int rv = groupchange_decode(c, p, n, &e);

	AN(rv == 0 || (rv == ERR_FORMAT && e.msg[0] && c->actor == 0));
	if (rv == 0) {
		groupchange_encode(&out, c);
		AN(out.len == n && memcmp(out.data, p, n) == 0);
		buf_release(&out);
	}
	return rv == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct groupstate *s = xcalloc(1, sizeof *s);
	struct groupchange *c = xmalloc(sizeof *c);
	size_t n = size >= 2 ? get_u16(data) : 0;
	struct buf before = BUF_INIT, after = BUF_INIT;
	enum group_verdict v;
	uint32_t epoch;

	if (size < 2 || n > size - 2)
		goto out;
	if (n && !get_state(s, data + 2, n))
		memset(s, 0, sizeof *s);
	if (!get_change(c, data + 2 + n, size - 2 - n))
		goto out;
	if (s->group) {
		c->group = s->group;
		c->epoch = s->epoch + 1;
		memcpy(c->previous, s->hash, sizeof c->previous);
	}
	epoch = s->epoch;
	groupstate_encode(&before, s);
	v = groupstate_apply(s, c);
	groupstate_encode(&after, s);
	if (v == GROUP_ACCEPTED) {
		AN(s->epoch == epoch + 1);
		AZ(groupstate_decode(s, after.data, after.len, NULL));
	} else {
		AN(after.len == before.len);
		AZ(memcmp(after.data, before.data, after.len));
	}
out:
	buf_release(&before);
	buf_release(&after);
	free(s);
	free(c);
	return 0;
}
