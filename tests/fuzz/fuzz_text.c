/* Fuzzes the functions that process text from other users. Folding must agree with utf8proc's
 * general algorithm, escaped text must contain no control characters, and parsing markers must
 * yield valid ranges. */
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "client/content/markup.h"
#include "client/content/text.h"
#include "tools/lib/display.h"

#include <stdlib.h>
#include <utf8proc.h>

#define UNSPLIT_MAX 32 /* text_fold() may split the combining sequences of longer input */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_folding(struct buf *b, struct bytes text)
{
	char input[UNSPLIT_MAX + 1] = "";
	uint8_t *want;

	text_fold_for_search(b, text);
	AN(utf8_valid(b->data, b->len) && b->data[b->len] == 0);
	text_fold(b, text);
	AN(utf8_valid(b->data, b->len) && b->data[b->len] == 0);
	if (!text.len || text.len > UNSPLIT_MAX || memchr(text.data, 0, text.len) ||
	    !utf8_valid(text.data, text.len))
		return;
	want = utf8proc_NFKC_Casefold(memcpy(input, text.data, text.len));
	AZ(strcmp((char *)want, (char *)b->data));
	free(want);
}

static void check_markup(struct bytes text)
{
	struct rich_text t;

	rich_text_init(&t, text, NULL, 0);
	markup_parse(&t);
	AN(t.text.len <= text.len && utf8_valid(t.text.data, t.text.len));
	for (size_t i = 0; i < t.ranges.n; i++)
		AN(range_fits(&t.ranges.items[i], buf_bytes(&t.text)));
	markup_write(&t);
	buf_release(&t.text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct bytes text = bytes_of(data, size);
	struct buf b = BUF_INIT;

	check_folding(&b, text);
	if (size <= QUIPU_TEXT_MAX && utf8_valid(data, size))
		check_markup(text);
	if (text_normalize_name(&b, text, 128, NULL) == 0)
		AN(b.len && b.len <= 128 && strlen((char *)b.data) == b.len);
	AN(text_prefix(text, size / 2) <= size / 2);
	AN(display_prefix((const char *)data, size, display_width((const char *)data, size)) ==
	   size);
	buf_clear(&b);
	plain_printable(&b, data, size, false);
	AN(utf8_valid(b.data, b.len));
	for (size_t i = 0; i < b.len; i++)
		AN(b.data[i] >= ' ' && b.data[i] != 0x7f);
	buf_release(&b);
	return 0;
}
