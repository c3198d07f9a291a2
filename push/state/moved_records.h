/* Records that moved to this shard before their former shard had sent their push notifications.
 *
 * The consumer skips moved records in the log, because they arrive before the shard owns their
 * accounts, and most of them were handled long ago. Each of the others gets a T_PUSH_MOVED row. The
 * consumer loads these rows when the slots become active, and deletes them with
 * PUSH_REPORT_HANDLED.
 *
 * Call these functions from the shard's event loop. */
#ifndef QUIPU_PUSH_STATE_MOVED_RECORDS_H
#define QUIPU_PUSH_STATE_MOVED_RECORDS_H

#include "push/state/command.h"
#include "services/service.h"

#define PUSH_MOVED_PAGE 256

/* The fields of a record that determine its notification. */
struct push_record {
	uint64_t account, n; /* the inbox, and the sequence number in it */
	uint64_t time_ms;    /* Unix time of the first append */
	uint32_t ttl;	     /* seconds, or 0 for the default */
	enum push_priority priority;
};

struct push_moved_page {
	unsigned n; /* less than PUSH_MOVED_PAGE on the last page */
	struct push_record records[PUSH_MOVED_PAGE];
};

/* Returns the number of rows, including those of slots that the shard does not own. */
uint64_t push_moved_count(struct fsm *m);

/* Lists the rows that follow `after` in key order. Returns 0 or a store error. */
int push_moved_list(struct fsm *m, const struct push_record *after, struct push_moved_page *page,
		    struct err *e);

/* Deletes a row if it exists. Call it only while a command is applied. */
void push_moved_delete(struct fsm *m, uint64_t account, uint64_t n);

/* Implement service_ops.record_pending and service_ops.record_imported. */
bool push_record_pending(struct fsm *m, const struct record *record);
void push_record_imported(struct fsm *m, const struct record *record, bool pending);

/* Implement table_rule.import_row and table_rule.purge_row for T_PUSH_MOVED. */
void push_moved_import(struct fsm *m, const struct moved_row *row);
void push_moved_purge(struct fsm *m, const struct moved_row *row);

#endif
