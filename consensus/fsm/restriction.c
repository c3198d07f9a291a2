/* Stores the list of restrictions (restriction.h). Row n of the table holds its n-th item. */
#include "consensus/fsm/restriction.h"
#include "base/minmax.h"

#include <string.h>

/* Row 0 of the table. */
struct list_header {
	uint64_t count;
	uint64_t latest_ms; /* the highest time_ms of an item */
} PACKED;

static struct list_header load_header(struct fsm *m)
{
	const struct list_header *row = row_get_id(m->store, SYSTEM_TABLE_RESTRICTION, 0, NULL);

	return row ? *row : (struct list_header){ 0 };
}

uint64_t restriction_count(struct fsm *m)
{
	return load_header(m).count;
}

void restriction_append(struct fsm *m, const struct restriction *r)
{
	struct list_header header = load_header(m);
	struct buf value = BUF_INIT;

	header.count++;
	header.latest_ms = max_u64(header.latest_ms, r->time_ms);
	memcpy(row_put_id(m->store, SYSTEM_TABLE_RESTRICTION, 0, sizeof header), &header,
	       sizeof header);
	restriction_put(&value, r);
	memcpy(row_put_id(m->store, SYSTEM_TABLE_RESTRICTION, header.count, (uint32_t)value.len),
	       value.data, value.len);
	buf_release(&value);
}

void restriction_record(struct fsm *m, struct restriction r)
{
	r.time_ms = max_u64(m->time_ms, load_header(m).latest_ms + 1);
	restriction_append(m, &r);
}

void restriction_record_system(struct fsm *m, struct restriction r, const struct system_cmd *c)
{
	struct buf command = BUF_INIT;

	system_cmd_encode(&command, c);
	r.command = buf_bytes(&command);
	restriction_record(m, r);
	buf_release(&command);
}

int restriction_read(struct fsm *m, uint64_t first, uint64_t end, struct buf *out, struct err *e)
{
	end = min_u64(end, restriction_count(m));
	for (uint64_t i = first; i < end; i++) {
		uint32_t len;
		const void *row = row_get_id(m->store, SYSTEM_TABLE_RESTRICTION, i + 1, &len);

		if (!row) {
			store_report_missing_row(m->store, SYSTEM_TABLE_RESTRICTION);
			break;
		}
		buf_put(out, row, len);
	}
	return store_check(m->store, e);
}
