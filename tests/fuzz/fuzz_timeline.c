/* Fuzzes the import of history records. The input is a sequence of
 * length-prefixed records. Importing one twice must add nothing, every stored message must be
 * readable, and whatever is exported again must be valid. */
#include "base/assert.h"
#include "client/timeline/export.h"
#include "tests/lib/runtime_fixture.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_history(struct quipu *q)
{
	struct timeline_cursor cursor = { 0 };
	struct buf record = BUF_INIT;
	struct quipu_page *page;
	size_t i;

	AZ(quipu_get_messages(q, &(struct quipu_query){ .flags = QUIPU_QUERY_CONTROL }, &page,
			      NULL));
	for (i = 0; i < page->n; i++)
		AN(page->items[i].kind != QUIPU_MESSAGE_CORRUPT);
	quipu_free(page);
	while (timeline_export(q, &cursor, 0, &record))
		AN(timeline_import(q, bytes_of(record.data, record.len)) == TIMELINE_RECORD_NONE);
	buf_release(&record);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct runtime_fixture f;
	struct cursor c = cursor_of(data, size);
	struct bytes record;

	if (!f.q)
		runtime_fixture_init(&f, 1);
	AZ(runtime_enter(f.q, RUNTIME_ACCOUNT, NULL));
	while (cursor_left(&c) && (record.data = cursor_lv(&c, size, &record.len))) {
		if (timeline_import(f.q, record) != TIMELINE_RECORD_INVALID)
			AN(timeline_import(f.q, record) == TIMELINE_RECORD_NONE);
	}
	check_history(f.q);
	AZ(db_error(f.db));
	db_rollback(f.db);
	AZ(runtime_leave(f.q, QUIPU_OK, NULL));
	return 0;
}
