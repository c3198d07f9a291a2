/* Fuzzes the chunks in which a device sends its history to another one. The known fields of the
 * header must re-encode to the same bytes, and the records must survive being packed again. */
#include "base/assert.h"
#include "client/content/archive.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_repacking(const struct buf *records)
{
	static struct buf block, again;
	struct archive_writer *w = archive_begin(1024);
	struct cursor c = cursor_of(records->data, records->len);
	struct archive_record r;
	size_t added = 0;

	while (archive_next(&c, &r) && archive_add(w, r.kind, r.data))
		added = records->len - cursor_left(&c);
	buf_clear(&block);
	archive_finish(w, &block);
	AN(!c.bad && block.len <= 1024);
	AZ(archive_unpack(bytes_of(block.data, block.len), &again));
	AN(again.len == added && memcmp(again.data, records->data, added) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct buf header, records;
	struct archive_header h;
	struct cursor c;

	if (archive_open(&c, &h, data, size))
		return 0;
	buf_clear(&header);
	archive_encode_header(&h, &header);
	if (data[0] == header.data[0])
		AN(header.len == size - cursor_left(&c) && !memcmp(header.data, data, header.len));
	else /* the map has fields of a later version, which follow the known ones */
		AN(memmem(data + 1, size - cursor_left(&c) - 1, header.data + 1, header.len - 1));
	if (archive_unpack(bytes_of(c.p, cursor_left(&c)), &records) == 0)
		check_repacking(&records);
	return 0;
}
