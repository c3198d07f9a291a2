/* Fuzzes the decoder of decrypted message contents and their attachments, which a malicious
 * contact controls. Re-encoding accepted input may only drop unknown fields and flags, and its
 * stored form must be read as the same kind. */
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "client/content/ranges.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_reencoding(const struct content *c, size_t size)
{
	struct buf once = BUF_INIT, twice = BUF_INIT;
	struct content d;

	AZ(content_encode(c, &once, NULL));
	AZ(content_decode(&d, once.data, once.len, NULL));
	AZ(content_encode(&d, &twice, NULL));
	AN(once.len <= size && once.len == twice.len && !memcmp(once.data, twice.data, once.len));
	buf_release(&once);
	buf_release(&twice);
}

static void check_ranges(const struct content *c)
{
	struct ranges ranges;

	ranges_decode(&ranges, c);
	for (const struct quipu_range *r = ranges.items; r < ranges.items + ranges.n; r++) {
		AN(range_end(r) <= c->text.len && utf8_valid(c->text.data + r->start, r->length));
		AN((r->style == QUIPU_STYLE_MENTION) == (r->account != 0));
		AN(r == ranges.items || r[-1].start <= r->start);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct content_format format;
	struct buf stored = BUF_INIT;
	struct content c, d;
	int rv = content_decode(&c, data, size, NULL);

	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_VERSION);
	if (rv == 0)
		check_reencoding(&c, size);
	if (!content_read(&c, &format, bytes_of(data, size)))
		return 0;
	check_ranges(&c);
	content_encode_for_storage(bytes_of(data, size), c.conversation, c.mid, &stored);
	AN(content_read(&d, &format, bytes_of(stored.data, stored.len)));
	AN(rv || (d.kind == c.kind && d.text.len == c.text.len));
	AN(d.timer_s == c.timer_s || rv);
	buf_release(&stored);
	return 0;
}
