/* Scans the messages that a device stores, in timeline order. */
#ifndef QUIPU_CLIENT_TIMELINE_QUERY_H
#define QUIPU_CLIENT_TIMELINE_QUERY_H

#include "client/timeline/model/rows.h"

/* Iterates over the rows of several lanes in the order of the timeline. */
struct scan {
	struct quipu *q;
	bool ascending;
	sqlite3_stmt *lanes[LANE_HIDDEN];	   /* NULL if unused or exhausted */
	struct timeline_cursor heads[LANE_HIDDEN]; /* the next row of each lane */
	int current;				   /* the lane of the last result, or -1 */
};

/* Starts next to `from`, or at the newest or oldest row if it is NULL. `lanes` has bit 1 << lane
 * for each wanted lane. Conversation 0 means all. Gaps belong to every conversation. */
void scan_open(struct scan *s, struct quipu *q, uint64_t conversation, unsigned lanes,
	       const struct timeline_cursor *from, bool ascending);
bool scan_next(struct scan *s, struct timeline_cursor *at);
void scan_close(struct scan *s);

#endif
